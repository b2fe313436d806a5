"""The pytest plugin, which lets a user's tests run scenarios and inject faults (docs/how-to/use-pytest.md)."""
