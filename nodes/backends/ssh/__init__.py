"""The backend `ssh`: the user's own hosts, each operated by an agent."""
