"""The built-in faults, with one module for each family.

Every fault returns evidence that it took effect and that it was healed. A fault is "idle" on a node if it had
nothing to act on there, for example a kill on a node where no process was running.
"""
