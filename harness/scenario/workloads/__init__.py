"""The workloads that come with the harness."""
