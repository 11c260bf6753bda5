"""Estimates an upper bound for the time that jsonschema-rs needs to apply a schema to a document.

The library holds the GIL and cannot be interrupted, so only work with a small bound may run in the server's process.
Everything else goes to a child process.

A keyword has a finite cost only if its time is known to be linear in the size of the value, with a factor that follows
from the schema. Any other keyword, and any recursive reference, makes the cost infinite. The factors are rounded
measurements of the slowest values that were found for each keyword. Times are in microseconds (`us`).

The library compares numbers exactly. That is linear only for numbers of moderate size, and in `uniqueItems` only for
numbers that differ as doubles. So the bound for a document also depends on the numbers in it.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, NamedTuple

IN_PROCESS_US_MAX = 30_000  # for which the library may hold the GIL of a server, by these bounds

_PARSE_US_PER_BYTE = 0.1
_SIMPLE_US_PER_BYTE = 0.01
_COMPARE_US_PER_BYTE = 0.2  # for each number of the schema with which a value may be compared
_MULTIPLE_US_PER_BYTE = 1.0
_UNIQUE_US_PER_BYTE = 4.0  # A short array is compared pair by pair.
_PATTERN_US_PER_BYTE = 0.02  # for each state of the automaton
_VIOLATION_US = 10.0
_COMPILE_US_PER_STATE = 10.0
_COMPILE_US_PER_UNICODE_STATE = 150.0
_COMPILE_US_PER_PATTERN = 200.0
_DEPTH_MAX = 100  # of the subschemas that this module enters
# The library recurses for each keyword that applies another schema, and overflows a stack of 8 MB at about 50,000.
_KEYWORDS_MAX = 8_000  # that apply to one value
_LONG_NUMBERS_MAX = 64  # in one document

_ANNOTATIONS = frozenset((
    "$schema", "$comment", "$defs", "definitions", "title", "description", "default", "examples", "deprecated",
    "readOnly", "writeOnly", "format", "discriminator", "nullable", "minContains", "maxContains", "example",
    "externalDocs", "xml", "markdownDescription", "errorMessage",
))  # fmt: skip
_SIZES = ("minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties")
_BOUNDS = ("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum")
_CONTENT = ("contentEncoding", "contentMediaType")
_ALTERNATIVES = ("allOf", "anyOf", "oneOf")
_SUBSCHEMAS = ("not", "if", "then", "else", "contains", "propertyNames")
_OF_SEPARATE_PARTS = ("properties", "additionalProperties", "prefixItems", "items", "additionalItems")
_SLOW_TO_COMPILE = ("unevaluatedProperties", "unevaluatedItems")  # They compile the schemas around them again.

# These also match within strings, which only makes a bound too high.
_EXTREME_NUMBER = re.compile(rb"[:,\[]\s*+-?(?:[0-9.]{40}|[0-9.]++[eE][+-]?0*+(?:[3-9][0-9]|[1-9][0-9]{2}))")
_LONG_NUMBER = re.compile(rb"[:,\[]\s*+-?[0-9.]{16}")
_REPETITION = re.compile(r"\{ *+(?:[0-9]*+ *+, *+)?([0-9]++)[ ,]*+\}")
_UNICODE_CLASS = re.compile(r"\\[pPbBwWsS]|\(\?[a-z]*i")


class Cost(NamedTuple):
    """What a schema costs at most."""

    us_per_byte: float  # to decide whether a document fits
    violations_per_value: float = 0
    compares_numbers: bool = False
    compares_items: bool = False

    def validation_us(self, json: bytes) -> float:
        """Return the time to decide whether a document fits."""
        if self.us_per_byte * len(json) > IN_PROCESS_US_MAX:
            return math.inf  # without reading a document that may be large
        if self.compares_numbers and _EXTREME_NUMBER.search(json):
            return math.inf
        if self.compares_items and _has_many_long_numbers(json):
            return math.inf
        return (_PARSE_US_PER_BYTE + self.us_per_byte) * len(json)

    def explanation_us(self, json: bytes) -> float:
        """Return the time to build all violations of a document."""
        value_count = 1 + json.count(b",") + json.count(b"[") + json.count(b"{")
        return value_count * self.violations_per_value * _VIOLATION_US


UNBOUNDED = Cost(math.inf)
_FREE = Cost(0)
_SIMPLE = Cost(_SIMPLE_US_PER_BYTE, 1)


def validation_cost(definition: dict[str, Any]) -> Cost:
    """Return the cost of applying a schema, which need not be valid."""
    try:
        cost = _Estimator(definition).of_schema({**definition, "$id": None}, 0)
    except LookupError, TypeError, AttributeError, ValueError:
        return UNBOUNDED
    return cost if cost.violations_per_value <= _KEYWORDS_MAX else UNBOUNDED


def compilation_us(text: str, definition: dict[str, Any]) -> float:
    """Return the time to compile a schema, beyond what is linear in its size."""
    json = text.encode(errors="replace")
    if _EXTREME_NUMBER.search(json) or _has_many_long_numbers(json):
        return math.inf  # A schema is itself validated, with `uniqueItems`.
    patterns: list[str] = []
    for name, value in members(definition):
        if name in _SLOW_TO_COMPILE:
            return math.inf
        if name == "pattern" and isinstance(value, str):
            patterns.append(value)
        elif name == "patternProperties" and isinstance(value, dict):
            patterns += value
    return sum(map(_pattern_compilation_us, patterns))


def members(value: Any) -> Iterator[tuple[str, Any]]:
    """Yield the names and values of all objects within a JSON value."""
    waiting = [value]
    while waiting:
        value = waiting.pop()
        if isinstance(value, dict):
            yield from value.items()
            waiting += value.values()
        elif isinstance(value, list):
            waiting += value


class _Estimator:
    """Adds up the keywords of one schema. It visits the target of a reference once."""

    def __init__(self, root: dict[str, Any]) -> None:
        self._root = root
        self._references: dict[str, Cost] = {}

    def of_schema(self, schema: Any, depth: int) -> Cost:
        if isinstance(schema, bool):
            return _SIMPLE
        if depth > _DEPTH_MAX:
            return UNBOUNDED
        own = [_FREE]
        parts = [_FREE]
        for keyword, value in schema.items():
            if keyword in _OF_SEPARATE_PARTS:
                subschemas = (
                    value.values() if keyword == "properties" else value if isinstance(value, list) else [value]
                )
                parts += (self.of_schema(subschema, depth + 1) for subschema in subschemas)
            else:
                own.append(self._of_keyword(keyword, value, depth + 1))
        # Each byte of a value belongs to one of its parts, so only the most expensive part counts.
        return _total([*own, Cost(*map(max, zip(*parts, strict=True)))])

    def _of_keyword(self, keyword: str, value: Any, depth: int) -> Cost:
        if keyword in _ALTERNATIVES:
            return _total([_SIMPLE, *(self.of_schema(subschema, depth) for subschema in value)])
        if keyword in _SUBSCHEMAS:
            return _total([_SIMPLE, self.of_schema(value, depth)])
        if keyword == "patternProperties":
            return _total([*map(_of_pattern, value), *(self.of_schema(part, depth) for part in value.values())])
        if keyword in ("dependentSchemas", "dependentRequired", "dependencies"):
            costs = (_of_names(on) if isinstance(on, list) else self.of_schema(on, depth) for on in value.values())
            return _total([_of_names(value), *costs])
        if keyword == "$ref":
            return self._of_reference(value, depth)
        if keyword == "$id":  # Below the root, it changes what references mean.
            return _FREE if value is None else UNBOUNDED
        return _of_assertion(keyword, value)

    def _of_reference(self, reference: str, depth: int) -> Cost:
        if reference not in self._references:
            self._references[reference] = UNBOUNDED  # for a reference within its own target
            start, *steps = reference.split("/")
            if (
                start == "#"
                and len(steps) == 2
                and steps[0] in ("$defs", "definitions")
                and not {"%", "~"} & {*steps[1]}
            ):
                self._references[reference] = _total([_SIMPLE, self.of_schema(self._root[steps[0]][steps[1]], depth)])
        return self._references[reference]


def _of_assertion(keyword: str, value: Any) -> Cost:
    """Return the cost of a keyword that applies no other schema."""
    if keyword in _ANNOTATIONS or keyword.startswith("x-"):
        return _FREE
    if keyword in _BOUNDS or (keyword == "type" and "integer" in value):
        return Cost(_COMPARE_US_PER_BYTE, 1, compares_numbers=True)
    if keyword in (*_SIZES, *_CONTENT, "type"):
        return _SIMPLE
    if keyword == "required":
        return _of_names(value)
    if keyword == "multipleOf":
        return Cost(_MULTIPLE_US_PER_BYTE, 1, compares_numbers=True)
    if keyword == "uniqueItems":
        return Cost(_UNIQUE_US_PER_BYTE, 1, compares_numbers=True, compares_items=True) if value else _FREE
    if keyword == "pattern":
        return _of_pattern(value)
    if keyword in ("enum", "const"):
        return _of_constants(value if keyword == "enum" else [value])
    return UNBOUNDED


def _of_names(names: Any) -> Cost:
    return Cost(_SIMPLE_US_PER_BYTE * len(names), len(names))


def _of_constants(constants: list[Any]) -> Cost:
    """Strings are looked up in a set. Any other constant may be compared with the value, number by number."""
    if all(constant is None or isinstance(constant, str) for constant in constants):
        return _SIMPLE
    return Cost(_COMPARE_US_PER_BYTE * len(constants), 1, compares_numbers=True)


def _of_pattern(pattern: str) -> Cost:
    return Cost(_PATTERN_US_PER_BYTE * _count_states(pattern), 1)


def _pattern_compilation_us(pattern: str) -> float:
    us_per_state = _COMPILE_US_PER_UNICODE_STATE if _UNICODE_CLASS.search(pattern) else _COMPILE_US_PER_STATE
    return _COMPILE_US_PER_PATTERN + us_per_state * _count_states(pattern)


def _count_states(pattern: str) -> float:
    """Return an upper bound for the states of a pattern's automaton: its length with counted repetitions expanded."""
    length = float(len(pattern))
    factor = 1.0
    for repetition in _REPETITION.finditer(pattern):
        count = max(float(repetition[1]), 1)
        if pattern[repetition.start() - 1] in ")}?*+ ":  # It repeats more than one character.
            factor *= count
        else:
            length += count
    return length * factor


def _total(costs: Iterable[Cost]) -> Cost:
    us_per_byte, violations_per_value, compares_numbers, compares_items = zip(_FREE, *costs, strict=True)
    return Cost(sum(us_per_byte), sum(violations_per_value), any(compares_numbers), any(compares_items))


def _has_many_long_numbers(json: bytes) -> bool:
    return any(islice(_LONG_NUMBER.finditer(json), _LONG_NUMBERS_MAX, None))
