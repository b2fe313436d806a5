"""The system and the kinds of machines that Acked uses unless the user chooses. No other module names one."""

SYSTEM = "reference"
MACHINES = "local"
SIMULATOR = "sim"
ON_HOSTS = "ssh"
