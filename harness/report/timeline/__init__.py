"""The timeline of a run: nodes, faults, throughput, latency and lag on one time axis.

`build` collects the data. The page contains the data in two forms: a static picture that needs no JavaScript, and
compressed data from which the scripts in `templates/timeline/` can draw any part of the run.

Import these modules only after the process has entered its Linux namespaces. They import numpy, which can start
threads, and a process with threads cannot enter a user namespace.
"""
