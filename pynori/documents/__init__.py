"""The document store: one database's documents, and their attachments, counters, time series and revisions.

`database.Database` is the entry point. The four kinds of data that are stored beside a document's JSON are called its
*extensions*. DESIGN.md explains the design, and TABLES.md and EXTENSIONS.md describe what is stored.
"""
