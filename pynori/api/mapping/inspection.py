"""Inspects users' functions and classes whose annotations may name something that is not defined.

From Python 3.14 on, an annotation is evaluated when it is first read. It may therefore name a class that is imported
only for type checkers, and `inspect` then raises NameError unless it is asked for forward references.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from typing import Any

_OF_SIGNATURES: dict[str, Any] = {}
_OF_CLASSES: dict[str, Any] = {}
if sys.version_info >= (3, 14):
    from annotationlib import Format

    _OF_SIGNATURES["annotation_format"] = Format.FORWARDREF
    _OF_CLASSES["format"] = Format.FORWARDREF


def signature_of(function: Callable[..., object], follow_wrapped: bool = True) -> inspect.Signature:
    """Return the signature of a function. Raises: TypeError or ValueError, if it has none."""
    return inspect.signature(function, follow_wrapped=follow_wrapped, **_OF_SIGNATURES)


def annotations_of(model: type) -> dict[str, Any]:
    """Return the annotations of a class, without those of its bases."""
    return inspect.get_annotations(model, **_OF_CLASSES)
