"""Provides orjson. On a Python for which it has no wheel, meteorjson takes its place with the same interface."""

import sys

if sys.version_info >= (3, 15):
    import meteorjson as orjson
else:
    import orjson

__all__ = ["orjson"]
