"""Compiles a JSON Schema with jsonschema-rs, and reports where a document violates it.

A `Schema` also knows how long it may take (see cost.py). Callers check `duration_us` first, and use a child process
(child.py) for anything slow.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Sequence
from functools import cached_property, lru_cache, partial
from itertools import islice
from typing import Any, NamedTuple

import msgspec

from pynori import limits
from pynori.errors import InvalidArgument
from pynori.schemas.cost import IN_PROCESS_US_MAX, UNBOUNDED, compilation_us, members, validation_cost
from pynori.schemas.descent import Descent, pointer

METADATA = "@metadata"
_SCHEMAS_CACHED = 256
_REASON_LENGTH_MAX = 300
_ALL_ERRORS_SIZE_BYTES_MAX = 64 * limits.KIB  # the library builds all errors at once, so larger documents get one
_COMPILATION_US_MAX = 50_000
_BACKTRACK_STEPS_MAX = 1_000_000
_BRANCHING_KEYWORDS = ("$ref", "$dynamicRef", "$recursiveRef", "anyOf", "oneOf")
_DESCENT_US_PER_SCHEMA_BYTE = 1
_DESCENT_VALIDATIONS = 4  # A descent validates the parts of a document again at each level.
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


class _Compiled(NamedTuple):
    validator: Any
    pattern_options: Any
    backtracks: bool


class Schema:
    """A schema, and what it costs. It is immutable, so any thread may use it.

    It is compiled at once, which raises InvalidArgument for a wrong schema, unless it `is_slow_to_compile`.
    """

    def __init__(self, text: str) -> None:
        definition = _parse(text)
        self.text = text
        self.is_slow_to_compile = compilation_us(text, definition) > _COMPILATION_US_MAX
        # Whether the library would build errors for many ways to the same value. See descent.py.
        self._needs_descent = any(name in _BRANCHING_KEYWORDS for name, _ in members(definition))
        self._cost = UNBOUNDED
        if not self.is_slow_to_compile and not self.compile().backtracks:
            self._cost = validation_cost(definition)

    @property
    def needs_isolation(self) -> bool:
        """Whether nothing bounds its time or stack for any document, so that only a child process may apply it."""
        return math.isinf(self._cost.us_per_byte)

    def compile(self) -> _Compiled:
        """Return the library's validator, which is made at the first call. Raises InvalidArgument."""
        return self._compiled

    @cached_property
    def _compiled(self) -> _Compiled:
        import jsonschema_rs

        pattern_options: Any = jsonschema_rs.RegexOptions()
        try:
            return _Compiled(_compile(self.text, pattern_options), pattern_options, backtracks=False)
        # The default regex engine takes linear time, but has no lookaround and no backreferences. Try the one that
        # backtracks.
        except InvalidArgument:
            pattern_options = jsonschema_rs.FancyRegexOptions(backtrack_limit=_BACKTRACK_STEPS_MAX)
            return _Compiled(_compile(self.text, pattern_options), pattern_options, backtracks=True)

    def duration_us(self, json: bytes) -> float:
        """Return a bound for the time of `violations`. Above IN_PROCESS_US_MAX, only a child process may call that."""
        validation_us = self._cost.validation_us(json)
        if validation_us > IN_PROCESS_US_MAX:
            return validation_us
        explanation_us = self._cost.explanation_us(json)
        if self._needs_descent:
            explanation_us += _DESCENT_US_PER_SCHEMA_BYTE * len(self.text) + _DESCENT_VALIDATIONS * validation_us
        if validation_us + explanation_us <= IN_PROCESS_US_MAX:
            return validation_us  # A batch ends at its first violation, so it needs only one explanation.
        with contextlib.suppress(ValueError):
            if self._compiled.validator.is_valid(json):
                return validation_us
        return math.inf

    def violations(self, json: bytes) -> Sequence[Violation]:
        """Return the first rules that the JSON of a document, without its metadata, breaks. Holds the GIL."""
        validator = self._compiled.validator
        try:
            if validator.is_valid(json):
                return ()
            if self._needs_descent:
                return self._descend(json)
            if len(json) > _ALL_ERRORS_SIZE_BYTES_MAX:
                validator.validate(json)
            return list(map(_violation_of, islice(validator.iter_errors(json), limits.SCHEMA_VIOLATIONS_MAX)))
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
            return Descent(self.text, partial(_compile, pattern_options=self._compiled.pattern_options))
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
