"""Injects faults into the disk, the network and the clocks of a remote host. All calls block and need root."""
