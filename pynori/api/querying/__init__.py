"""Queries of a collection by *field expressions*, such as `P.price < 10`, which mean what they mean in Python.

The rule is that an expression matches a document exactly when it holds for the object that `get` would return.
`conditions.py` evaluates expressions on objects, and `matching.py` applies that for every read and write.

An index only saves work. `bounds.py` works out which documents it can rule out, and which it can count without reading
them. `ordering.py` works out how far its order can be trusted. Both produce plain RQL, so the rule is the same for
every backend.

`selection.py` is the public interface. `translation.py` is separate from the rest: it adapts RQL strings to a class.
"""
