"""The steps for a server's data directory, and what its operator should know before them."""
