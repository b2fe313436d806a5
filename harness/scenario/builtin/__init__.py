"""The scenarios that come with Acked: the matrix, the probe and the known issues."""
