"""Requests, responses, bodies, routing and permissions: what every handler uses."""
