"""Reports: groupings that scan their collection instead of reading an index.

`compiler.py` turns RQL into a plan, `scanning.py` runs that on a snapshot, and `finishing.py` filters, orders and
writes the groups. `evaluation.py` is the Python form of the engine's evaluator, and `groups.py` that of its fold.
"""
