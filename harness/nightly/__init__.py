"""`acked nightly`: runs a plan within a time budget, and compares the nightly run with the nightly runs before."""
