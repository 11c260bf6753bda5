"""Imports CSV, JSON and Excel files and SQL tables as documents, for the command line and for the HTTP route.

`source` unpacks the bytes, and `decoding` turns them into text. `reader` detects the format, and gets rows from
`tables` or `objects`. `preview` reports what was detected. `run` converts the rows with `documents`, and stores them in
a `target` database. The files of `resume` and `ledger` let a later run continue without creating duplicates.

Everything here blocks. Rows are processed in *segments* of bounded size, and only one segment is in memory at a time.
"""
