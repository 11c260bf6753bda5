"""Validates the code that clients store in a database's record: analyzers, sorters and conflict resolution scripts."""

from __future__ import annotations

import re
from typing import Any

from pynori.errors import (
    AnalyzerCompilationError,
    CompilationError,
    InvalidArgument,
    JavaScriptError,
    SorterCompilationError,
)
from pynori.js.engine import Program, ProgramRunner
from pynori.queries.scripts import sorter_program
from pynori.server.databases.record_checks import checked_conflict_rules
from pynori.text.compose import analyzer_from, short_of

Definition = dict[str, str]
_CLASS = re.compile(r"\bclass\s+(\w+)")
_USING = re.compile(r"^\s*using\s+[\w.]+\s*;|\bnamespace\s+[\w.]+\s*[{;]|\bclass\s+\w+\s*:", re.MULTILINE)


def is_csharp(code: str) -> bool:
    """Guess whether code is C#, from a `using` directive, a namespace or a class with a base type."""
    return _USING.search(code) is not None


def definition_of(given: Any) -> Definition:
    """Return the name and code of a client's analyzer or sorter. Raises InvalidArgument if either is missing."""
    name = given.get("Name") if isinstance(given, dict) else None
    code = given.get("Code") if isinstance(given, dict) else None
    if not isinstance(name, str) or not name.strip() or not isinstance(code, str) or not code.strip():
        raise InvalidArgument("a definition must have a non-empty 'Name' and 'Code'")
    return {"Name": name, "Code": code}


def check_analyzer(given: Definition) -> None:
    try:
        analyzer_from(given["Name"], given["Code"])
    except CompilationError as error:
        raise AnalyzerCompilationError(f"{error}; docs/analyzers.md describes definitions") from None


def check_sorter(given: Definition, runner: ProgramRunner) -> None:
    """Raise SorterCompilationError unless a sorter is valid JavaScript. Sorters in C# are refused."""
    name, code = given["Name"], given["Code"]
    if is_csharp(code):
        class_names = {match.group(1) for match in _CLASS.finditer(code)}
        if short_of(name) not in class_names:
            raise SorterCompilationError(f"Could not find type '{name}' in given assembly.")
        raise SorterCompilationError(
            f"the sorter '{name}' is written in C#, which this server does not run; a sorter is a JavaScript function "
            "that compares two values of a field, such as (a, b) => a.length - b.length"
        )
    try:
        runner.define(sorter_program(code))
    except JavaScriptError as error:
        raise SorterCompilationError(f"the sorter '{name}' cannot be used: {error}") from None


def checked_solver(given: dict[str, Any], runner: ProgramRunner) -> dict[str, Any]:
    """Validate a client's rules for resolving conflicts, and return them as they are to be stored.

    Raises InvalidArgument, or JavaScriptError for a script that does not compile.
    """
    given = checked_conflict_rules(given)
    scripts = given.get("ResolveByCollection") or {}
    valid_scripts = {}
    for collection, resolver in scripts.items():
        if not (resolver.get("Script") or "").strip():
            raise InvalidArgument(f"'ResolveByCollection' has no 'Script' for the collection '{collection[:60]}'")
        runner.define(Program("resolve", (resolver["Script"],)))
        valid_scripts[collection] = resolver
    return {
        "ResolveByCollection": valid_scripts,
        "ResolveToLatest": bool(given.get("ResolveToLatest")),
        "AuthoritativeNode": given.get("AuthoritativeNode") or None,
    }
