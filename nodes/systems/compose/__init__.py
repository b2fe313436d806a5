"""The system `compose`, which tests the database in a user's Compose file as a black box."""
