"""Queries of a collection: field expressions, their translation for a class, and the selections that they describe."""
