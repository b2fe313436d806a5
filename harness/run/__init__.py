"""Executes one run, from starting the system to reading its final state. Begin reading at `lifecycle`."""
