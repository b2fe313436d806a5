"""The backend `compose`, which runs a user's Compose file in a private Docker engine."""
