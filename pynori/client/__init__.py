"""The clients of a Pynori server.

`backend.py` is what `pynori.open` uses for a node or a cluster. `http.py` is a small client of one server, which the
command line uses.
"""
