"""The pytest plugin, with which a user's tests run scenarios and steer clusters (docs/how-to/use-pytest.md)."""
