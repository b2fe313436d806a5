"""Readers for Acked's own history format and Jepsen's formats. Start with `read`."""
