"""Injects faults into the disk, the network and the clocks of a remote host. All calls block and need root.

The agent runs this code, so it imports only the standard library and code that is sent with the agent.
"""
