"""Inspects users' functions and classes whose annotations may name something that is not defined.

An annotation is evaluated when it is first read. It may therefore name a class that is imported only for type
checkers, and `inspect` then raises NameError unless it is asked for forward references.
"""

from __future__ import annotations

import inspect
from annotationlib import Format, get_annotations
from collections.abc import Callable
from typing import Any


def signature_of(function: Callable[..., object], follow_wrapped: bool = True) -> inspect.Signature:
    """Return the signature of a function. Raises: TypeError or ValueError, if it has none."""
    return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)


def annotations_of(model: type) -> dict[str, Any]:
    """Return the annotations of a class, without those of its bases."""
    return get_annotations(model, format=Format.FORWARDREF)
