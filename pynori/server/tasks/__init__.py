"""Ongoing tasks: which node is responsible for one, and how far it has come."""
