"""Vector search: reading vectors from JSON, storing and searching them in an index, and embedding texts as vectors."""
