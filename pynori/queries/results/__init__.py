"""Turns the matches of a query into its response: projections, includes, facets, suggestions and highlights.

`execution.py` drives this. A *row* is one match (`match/rows.py`), and a *projector* turns rows into JSON results.
"""
