"""Exports and imports, as JSON lines, what a database holds besides its current documents.

That is attachments, counters, time series, revisions and versions in conflict. `lines.py` defines the lines,
`writing.py` produces them, and `storing.py` imports them.
"""
