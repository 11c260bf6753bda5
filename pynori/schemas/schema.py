"""Compiles a JSON Schema, and says where a document violates it."""

from __future__ import annotations

import contextlib
import graphlib
from collections.abc import Iterator, Sequence
from functools import cached_property, lru_cache, partial
from itertools import islice
from typing import Any, NamedTuple

import msgspec

from pynori import limits
from pynori.errors import InvalidArgument
from pynori.schemas.descent import Descent, pointer

METADATA = "@metadata"
_SCHEMAS_CACHED = 256
_REASON_LENGTH_MAX = 300
_ALL_ERRORS_SIZE_BYTES_MAX = 64 * limits.KIB  # the library builds all errors at once, so larger documents get one
_BACKTRACK_STEPS_MAX = 1_000_000
# The library recurses for each keyword that applies another schema to the same value, and has no bound for that. It
# overflows a stack of 8 MB at about 50,000 of them.
_NESTED_KEYWORDS_MAX = 8_000
_REFERENCES = ("$ref", "$dynamicRef", "$recursiveRef")
_NESTING_KEYWORDS = (*_REFERENCES, "allOf", "anyOf", "oneOf", "not", "if", "dependentSchemas", "dependencies")
_DEFINITIONS = ("$defs", "definitions")
# A schema may be valid as a whole although its parts cannot be taken out, as when it mixes drafts.
_DESCENT_FAILURES = (InvalidArgument, ValueError, LookupError, TypeError, AttributeError, msgspec.DecodeError)


class Violation(NamedTuple):
    """One rule that a document breaks."""

    path: str  # in the document, such as `Lines[1].Price`; "" is the document itself
    rule: str  # in the schema, such as `#/properties/Price/minimum`
    reason: str


def describe(violations: Sequence[Violation]) -> list[str]:
    """Return a line for each violation."""
    return [
        f"at '{path}': {reason} (rule {rule})" if path else f"{reason} (rule {rule})"
        for path, rule, reason in violations
    ]


class Schema:
    """A compiled schema. It is immutable, so any thread may use it. Raises InvalidArgument for a wrong schema."""

    def __init__(self, text: str) -> None:
        import jsonschema_rs

        definition = _parse(text)
        self.text = text
        # Whether a document may cost it unbounded time or stack, so that only a child process may apply it.
        self.needs_isolation = _nesting_depth(definition) > _NESTED_KEYWORDS_MAX
        # Whether the library would build errors for many ways to the same value. See descent.py.
        self._needs_descent = any(name in (*_REFERENCES, "anyOf", "oneOf") for name, _ in _members(definition))
        self._pattern_options: Any = jsonschema_rs.RegexOptions()
        try:
            self._validator = _compile(text, self._pattern_options)
        except InvalidArgument:  # that engine takes linear time, and has no lookaround and no backreferences
            self._pattern_options = jsonschema_rs.FancyRegexOptions(backtrack_limit=_BACKTRACK_STEPS_MAX)
            self._validator = _compile(text, self._pattern_options)
            self.needs_isolation = True

    def violations(self, json: bytes) -> Sequence[Violation]:
        """Return the first rules that the JSON of a document, without its metadata, breaks. Holds the GIL."""
        try:
            if self._validator.is_valid(json):
                return ()
            if self._needs_descent:
                return self._descend(json)
            if len(json) > _ALL_ERRORS_SIZE_BYTES_MAX:
                self._validator.validate(json)
            return list(map(_violation_of, islice(self._validator.iter_errors(json), limits.SCHEMA_VIOLATIONS_MAX)))
        except ValueError as error:
            if hasattr(error, "instance_path"):
                return [_violation_of(error)]
            return [Violation("", "#", f"the document cannot be validated: {_shorten(str(error))}")]

    def _descend(self, json: bytes) -> list[Violation]:
        """Return the violations of a document that does not fit. If none can be named, blame the whole schema."""
        count_max = 1 if len(json) > _ALL_ERRORS_SIZE_BYTES_MAX else limits.SCHEMA_VIOLATIONS_MAX
        violations: list[Violation] = []
        if self._descent is not None:
            with contextlib.suppress(*_DESCENT_FAILURES):
                violations += map(_violation_of, islice(self._descent.findings(json), count_max))
        return violations or [Violation("", "#", "the value does not fit")]

    @cached_property
    def _descent(self) -> Descent | None:
        try:
            return Descent(self.text, partial(_compile, pattern_options=self._pattern_options))
        except _DESCENT_FAILURES:
            return None


compile_schema = lru_cache(_SCHEMAS_CACHED)(Schema)


def _parse(text: str) -> dict[str, Any]:
    if len(text.encode(errors="replace")) > limits.SCHEMA_SIZE_BYTES_MAX:
        raise InvalidArgument(
            f"a schema must have at most {limits.SCHEMA_SIZE_BYTES_MAX} bytes (SCHEMA_SIZE_BYTES_MAX)"
        )
    try:
        definition = msgspec.json.Decoder(dict[str, Any], float_hook=float).decode(text)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise InvalidArgument(f"a schema must be a JSON object: {error}") from None
    for keyword in ("properties", "required"):
        if isinstance(names := definition.get(keyword), dict | list) and METADATA in names:
            raise InvalidArgument(f"a schema does not apply to '{METADATA}'. Remove it from '{keyword}'.")
    return definition


def _compile(text: str, pattern_options: Any, **options: Any) -> Any:
    import jsonschema_rs

    try:
        return jsonschema_rs.JsonTextValidator(
            text, offline=True, validate_formats=False, mask="the value", pattern_options=pattern_options, **options
        )
    except (ValueError, jsonschema_rs.ReferencingError) as error:
        reason = _shorten(getattr(error, "message", str(error)))
        if "Retrieval is disabled" in reason or "not present in a registry" in reason:
            raise InvalidArgument(f"a '$ref' must point into the schema itself: {reason}") from None
        place = _pointer(getattr(error, "instance_path", ()))
        if place.endswith("/type") and "'anyOf'" in reason:
            reason = "a type must be one of array, boolean, integer, null, number, object, string"
        raise InvalidArgument(f"the schema is invalid at {place}: {reason}") from None


def _violation_of(error: Any) -> Violation:
    path = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in error.instance_path)
    return Violation(_shorten(path.removeprefix(".")), _pointer(error.schema_path), _shorten(error.message))


def _pointer(steps: Sequence[str | int]) -> str:
    return _shorten(pointer(tuple(steps)))


def _shorten(text: str) -> str:
    return text if len(text) <= _REASON_LENGTH_MAX else f"{text[:_REASON_LENGTH_MAX]}..."


def _nesting_depth(definition: dict[str, Any]) -> int:
    """Return an upper bound for the number of keywords that the library has entered at one time."""
    count = sum(name in _NESTING_KEYWORDS for name, _ in _members(definition))
    return count * limits.JSON_DEPTH_MAX if _may_recurse(definition) else count


def _may_recurse(definition: dict[str, Any]) -> bool:
    """Return False only if every reference names a whole top-level definition, and they form no cycle."""
    parts = {"#": {name: value for name, value in definition.items() if name not in (*_DEFINITIONS, "$id")}}
    for keyword in _DEFINITIONS:
        if isinstance(named := definition.get(keyword), dict):
            parts |= {f"#/{keyword}/{name}": value for name, value in named.items()}
    targets: dict[str, set[str]] = {}
    for place, part in parts.items():
        members = [(name, value) for name, value in _members(part) if isinstance(value, str)]
        targets[place] = {value for name, value in members if name in _REFERENCES}
        if not targets[place] <= parts.keys() or any(name == "$id" for name, _ in members):
            return True
    try:
        graphlib.TopologicalSorter(targets).prepare()
    except graphlib.CycleError:
        return True
    return False


def _members(value: Any) -> Iterator[tuple[str, Any]]:
    """Yield the names and values of all objects within a JSON value."""
    waiting = [value]
    while waiting:
        value = waiting.pop()
        if isinstance(value, dict):
            yield from value.items()
            waiting += value.values()
        elif isinstance(value, list):
            waiting += value
