"""The handlers of the HTTP routes, in one module for each feature.

A handler reads the request, calls the database or the cluster, and returns a response. `http/routes.py` names the
handlers, and the first line of each one's docstring becomes its description in docs/http.md.
"""
