"""Renders the results of runs and batches as HTML pages, charts, plain text, Markdown and JUnit XML."""
