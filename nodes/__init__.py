"""The backends, and the systems that run on them."""
