"""The timeline of a run: nodes, faults, throughput, latency and lag on one time axis.

`build` collects what the page shows. The page contains it twice: as a still picture that needs no script, and as
compressed data from which the scripts in `templates/timeline/` draw any part of the run.

These modules import numpy, so import them only after a run has entered its namespaces.
"""
