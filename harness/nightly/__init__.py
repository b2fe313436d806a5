"""`acked nightly`: runs a plan within a time budget, and compares the night with the nights before."""
