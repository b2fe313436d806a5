"""What the fixtures of `acked.plugin` do: run scenarios and steer clusters. See `docs/pytest.md`."""
