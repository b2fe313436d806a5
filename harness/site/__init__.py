"""`acked site`: an index of all runs, and the pages that show them over time."""
