"""The backend `vagrant`, which uses virtual machines. Each has its own kernel, clocks, disks and power."""
