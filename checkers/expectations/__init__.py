"""The expectations that a scenario can state about a run, and the functions that check them."""
