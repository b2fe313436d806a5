"""The timeline of a run: nodes, faults, throughput, latency and lag on one time axis.

`build` packs the data into the page, and the scripts in `templates/timeline/` draw any part of the run from it.

Import these modules only after the process has entered its Linux namespaces. They import numpy, which can start
threads, and a process with threads cannot enter a user namespace.
"""
