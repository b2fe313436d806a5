"""Fake systems, clusters, runs and batches."""
