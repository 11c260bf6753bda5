"""The names of `pynori.api.document`, where they were first released."""

from pynori.api.document import METADATA, OWN_METADATA, Document, GreatNumber, decode, encode

__all__ = ["METADATA", "OWN_METADATA", "Document", "GreatNumber", "decode", "encode"]
