"""The evaluator of the Python API's field expressions."""

from pynori_core.encoding import Document

def passes(plan: Document, id: str, document: Document) -> bool:
    """Return whether a document passes the filter `pynori.holds()`, whose argument is `plan`."""
