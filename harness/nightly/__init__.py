"""`acked nightly`: runs a test plan within a time budget, and compares the results with earlier nightly runs."""
