"""The scenarios that come with Acked."""
