"""Time series: entries of time, values and tag under a name of a document. FORMAT.md says how they are stored."""
