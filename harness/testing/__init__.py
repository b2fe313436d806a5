"""The pytest plug-in, with which a user's own tests run scenarios and steer clusters. See `docs/pytest.md`."""
