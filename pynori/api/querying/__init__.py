"""Queries of a collection by field expressions, which mean what they mean in Python.

An expression holds exactly when it holds for the object that `get` returns. `conditions.py` is that rule, and
`matching.py` applies it for every read and write. An index only saves work: `bounds.py` and `ordering.py` say which
documents it can rule out, which it can count unread, and how far its order can be trusted. All of that is plain RQL,
so the rule is the same for every backend. `translation.py` adapts RQL strings to a class.
"""
