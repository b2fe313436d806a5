"""The backends, which provide the machines that a system runs on."""
