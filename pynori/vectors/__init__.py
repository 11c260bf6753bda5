"""Vectors in an index: their forms in JSON, the lists that hold them, and what makes them of texts."""
