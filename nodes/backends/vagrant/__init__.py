"""The backend `vagrant`: virtual machines, each with its own kernel, clocks, disks and power."""
