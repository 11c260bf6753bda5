"""Generates the reference of the Python API from the docstrings: `python -m pynori.testing.reference [PAGE]`."""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Iterator
from functools import cached_property
from typing import Any

import pynori
from pynori.letters import to_lower

INTRODUCTION = """\
# Python API reference

<!-- Generated from the docstrings: python -m pynori.testing.reference > docs/python-reference.md -->

These names are attributes of `pynori`, and exceptions are in `pynori.errors`. The [guide](python.md) shows their use.
The classes for [field expressions](expressions-reference.md) and [asyncio](asyncio-reference.md) have their own pages.
"""
ASYNCIO_INTRODUCTION = """\
# Python API reference: asyncio

<!-- Generated from the docstrings: python -m pynori.testing.reference asyncio > docs/asyncio-reference.md -->

[`pynori.aopen`](python-reference.md#aopen) leads to these classes. The [guide](asyncio.md) shows their use.
"""
EXPRESSIONS_INTRODUCTION = """\
# Python API reference: field expressions

<!-- Generated from the docstrings: python -m pynori.testing.reference expressions > docs/expressions-reference.md -->

These names are attributes of `pynori`. The [guide](expressions.md) shows their use.
"""
_MAIN_PAGE = "python-reference.md"
_EXPRESSIONS_PAGE = "expressions-reference.md"
# Members that the modules of the API call on each other.
INTERNAL = {
    "Batch": {"add"}, "Database": {"backend"}, "Document": {"note", "of"},
    "Results": {"count_later", "know"}, "Scan": {"keeping", "of"},
    "Watch": {"ask", "begin_call", "take"},
}  # fmt: skip


def page() -> str:
    """The Markdown text of the reference. Raises: ValueError for a public name without a docstring."""
    public = {name: getattr(pynori, name) for name in pynori.__all__ if name not in ("__version__", "errors")}
    parts = [INTRODUCTION]
    for name, function in public.items():
        if inspect.isfunction(function):
            parts += [f"## {name}\n", _signature(f"pynori.{name}", function), _described(name, function)]
    parts += _blocking_classes(_MAIN_PAGE)
    return "\n".join(parts)


def expressions_page() -> str:
    return "\n".join([EXPRESSIONS_INTRODUCTION, *_blocking_classes(_EXPRESSIONS_PAGE)])


def _page_of(kind: type) -> str:
    return _EXPRESSIONS_PAGE if kind.__module__.startswith("pynori.api.querying.") else _MAIN_PAGE


def _blocking_classes(page_name: str) -> Iterator[str]:
    for name in pynori.__all__:
        kind = getattr(pynori, name)
        if inspect.isclass(kind) and not name.startswith("Async") and _page_of(kind) == page_name:
            yield from _class(name, kind, None)


def asyncio_page() -> str:
    parts = [ASYNCIO_INTRODUCTION]
    for name in pynori.__all__:
        if name.startswith("Async"):
            parts += _class(name, getattr(pynori, name), getattr(pynori, name.removeprefix("Async")))
    return "\n".join(parts)


def _class(name: str, kind: type, blocking: type | None) -> Iterator[str]:
    """An asyncio class only links the methods that its blocking form describes."""
    yield f"## {name}\n"
    yield _described(name, kind)
    shared: dict[bool, list[str]] = {True: [], False: []}
    for attribute, declared in vars(kind).items():
        is_descriptor = hasattr(declared, "__get__") and not isinstance(declared, staticmethod)
        member = getattr(kind, attribute) if is_descriptor else declared
        is_method = inspect.isfunction(member)
        if attribute.startswith("_") or attribute in INTERNAL.get(name, ()):
            continue
        if is_method and blocking is not None and member.__doc__ == getattr(blocking, attribute, len).__doc__:
            link = f"[`{attribute}`]({_page_of(blocking)}#{to_lower(blocking.__name__)}{attribute})"
            shared[inspect.iscoroutinefunction(member)].append(link)
        elif is_method or isinstance(member, property | cached_property):
            yield f"### {name}.{attribute}"
            if is_method:
                yield _signature(attribute, member).removesuffix("\n") + "<br>"
            yield _described(f"{name}.{attribute}", member)
    for is_awaited, links in shared.items():
        if links:
            yield f"{'Coroutines' if is_awaited else 'Called without `await`'}: {', '.join(links)}.\n"


def _signature(name: str, function: Any) -> str:
    signature = inspect.signature(function)
    plain = [each.replace(annotation=each.empty) for each in signature.parameters.values() if each.name != "self"]
    call = f"{'await ' if inspect.iscoroutinefunction(function) else ''}{name}{inspect.Signature(plain)}"
    return f"`{call} -> {signature.return_annotation}`\n".replace("Written", "WriteResult")  # its public name


def _described(name: str, member: object) -> str:
    """A docstring as Markdown: its sections become lists."""
    if not member.__doc__:
        raise ValueError(f"{name} has no docstring")
    text = re.sub(r"\n {8}", " ", inspect.cleandoc(member.__doc__))
    text = re.sub(r"\n {4}(\w+): ", r"\n- `\1`: ", text)
    text = re.sub(r"\n {4}", " ", text)
    text = re.sub(r"(?m)^(Args|Attributes|Raises):$", r"**\1**\n", text)
    return text.replace("**Args**", "**Parameters**").replace("\nReturns: ", "\n**Returns:** ") + "\n"


if __name__ == "__main__":
    other_pages = {"asyncio": asyncio_page, "expressions": expressions_page}
    generate = other_pages.get(sys.argv[-1], page)
    print(generate(), end="")
