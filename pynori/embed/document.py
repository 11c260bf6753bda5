"""Re-exports the names of `pynori.api.document`, because earlier releases had them in this module."""

from pynori.api.document import METADATA, OWN_METADATA, Document, GreatNumber, decode
from pynori.api.untyped import encode

__all__ = ["METADATA", "OWN_METADATA", "Document", "GreatNumber", "decode", "encode"]
