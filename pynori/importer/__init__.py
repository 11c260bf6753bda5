"""Imports CSV, JSON, Excel and Parquet files and SQL tables as documents, for the command line and for HTTP.

`source` unpacks the bytes, and `decoding` turns them into text. `reader` detects the format, and gets rows from
`tables`, `objects` or `parquet`. `admission` converts them with `documents`, and compares them with the `target`
database. `preview` shows the result for the first rows. `run` collects it for all rows in a `plan`, and then stores
them. The files of `resume`, `ledger` and `receipts` let a later run continue without duplicates.

Everything here blocks. Rows are processed in *segments* of bounded size, and only one segment is in memory at a time.
"""
