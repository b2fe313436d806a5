"""`acked site` and `acked serve`: an index of all runs, and the pages that show them over time."""
