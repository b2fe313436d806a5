"""The backend `vagrant`, which runs each node on a virtual machine."""
