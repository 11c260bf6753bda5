"""Compares the source and the target of an ETL task or a CDC sink while both are in use.

`verification.py` has the procedure and `report.py` its result. `outgoing.py` is the source's side of ETL, with
`tables.py` and `documents.py` for its targets. `captured.py` is for CDC sinks.
"""
