"""Compares the source and the target of an ETL task or a CDC sink while both are in use.

`verification.py` has the procedure that all kinds of task share, and `report.py` its options and result. For ETL,
`outgoing.py` reads the source, and `tables.py` and `documents.py` compare it with a SQL or a document database.
`captured.py` has the comparison for CDC sinks.
"""
