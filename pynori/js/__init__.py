"""Runs the JavaScript of patches, indexes, projections and ETL tasks in quickjs-ng, with limits on time and memory.

`scripts.py` is the entry point. It runs a script in this process (`engine.py`) if `short.py` finds that safe, and
otherwise in a child process (`worker.py`). `bridge.py` and `many.py` pass documents to scripts, and `simple.py`
compiles simple scripts so that they need no engine at all. DESIGN.md gives the reasons.
"""
