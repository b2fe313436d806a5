"""The backend `ssh`, which uses the user's own hosts as machines."""
