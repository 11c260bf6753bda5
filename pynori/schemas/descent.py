"""Finds where a document violates a schema that has references or alternatives, in bounded time and memory.

jsonschema-rs decides quickly whether such a document is valid. But it builds errors again for each path through the
schema that leads to a value, and with a recursive `anyOf` their number is exponential in the depth of the document.

So this module descends through the schema and the document itself, and visits each pair of a subschema and a value
once. It asks the library only whether a value fits a subschema, and for the errors of plain *assertions*, which are the
keywords that apply no other schema. A *rule* is the path to a subschema or a keyword.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from decimal import Decimal
from functools import lru_cache
from typing import Any, NamedTuple
from urllib.parse import quote, unquote

import msgspec

Steps = tuple[str | int, ...]  # A path into a document or a schema.

# The work for one document is counted in bytes that the library reads.
_WORK_BYTES = 4 * 1024 * 1024
_WORK_PER_DOCUMENT_BYTE = 8
_WORK_PER_QUESTION_BYTES = 100
_ASSERTIONS_CACHED = 1_024
_URI = "urn:pynori:schema"

_NAMED_SUBSCHEMAS = ("properties", "patternProperties", "dependentSchemas", "dependencies")
_SUBSCHEMAS = ("allOf", "anyOf", "oneOf", "not", "if", "then", "else")
_PART_SUBSCHEMAS = ("prefixItems", "items", "additionalItems", "additionalProperties")
# These are not entered. One is blamed if nothing else explains why a value does not fit.
_OPAQUE = ("$dynamicRef", "$recursiveRef", "contains", "propertyNames", "unevaluatedProperties", "unevaluatedItems")
_NO_ASSERTIONS = {*_NAMED_SUBSCHEMAS, *_SUBSCHEMAS, *_PART_SUBSCHEMAS, *_OPAQUE, "$ref", "$defs", "definitions"}
# The keywords that a draft ignores, by a part of its URI.
_IGNORED = {
    "draft-04": ("prefixItems", "dependentSchemas", "if"),
    "draft-06": ("prefixItems", "dependentSchemas", "if"),
    "draft-07": ("prefixItems", "dependentSchemas"),
    "2019-09": ("prefixItems",),
}

_encode = msgspec.json.Encoder(decimal_format="number").encode
_decode_object = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_array = msgspec.json.Decoder(list[msgspec.Raw]).decode


class _BudgetSpent(Exception):
    """The search for the cause of a violation has done all the work that it may."""


class Finding(NamedTuple):
    """A broken rule, with the attributes of the library's errors."""

    instance_path: Steps
    schema_path: Steps
    message: str


class _Visit(NamedTuple):
    """A subschema, and the JSON of a value to which it applies."""

    rule: Steps
    path: Steps
    json: bytes


class Descent:
    """Explains the violations of one schema. `compile` takes the text of a schema, and options of the library."""

    def __init__(self, text: str, compile: Callable[..., Any]) -> None:
        import jsonschema_rs

        self._root = msgspec.json.Decoder(float_hook=Decimal).decode(text)
        self._draft = {"$schema": self._root["$schema"]} if "$schema" in self._root else {}
        self._compile = lru_cache(_ASSERTIONS_CACHED)(compile)
        self._subschemas: dict[Steps, Any] = {}
        self._targets: dict[Steps, Steps] = {}  # of the subschemas with a `$ref` that can be followed
        self._collect_subschemas()
        # One validator serves all subschemas: `{"7": value}` fits it if the value fits subschema number 7.
        self._numbers = {rule: number for number, rule in enumerate(self._subschemas)}
        references = {
            str(number): {"$ref": _URI + quote(pointer(rule), "#/")} for rule, number in self._numbers.items()
        }
        registry = jsonschema_rs.Registry([(_URI, self._root)])
        self._validator = compile(_encode({**self._draft, "properties": references}).decode(), registry=registry)

    def findings(self, json: bytes) -> Iterator[Finding]:
        """Yield the rules that a document breaks. When the work is used up, name the subschemas reached so far."""
        work_left = _WORK_BYTES + _WORK_PER_DOCUMENT_BYTE * len(json)

        def fits(visit: _Visit) -> bool:
            nonlocal work_left
            work_left -= len(visit.json) + _WORK_PER_QUESTION_BYTES
            if work_left < 0:
                raise _BudgetSpent
            return bool(self._validator.is_valid(b'{"%d":%b}' % (self._numbers[visit.rule], visit.json)))

        seen: set[tuple[Steps, Steps]] = set()

        def explain(visit: _Visit) -> Iterator[Finding | _Visit]:
            seen.add((visit.rule, visit.path))
            is_explained = False
            try:
                for cause in self._causes(visit, fits):
                    is_explained = True
                    yield cause
            except _BudgetSpent:
                if not is_explained:
                    yield Finding(visit.path, visit.rule, "the value does not fit")
                return
            if not is_explained:
                keywords = [name for name in (*_OPAQUE, "$ref") if name in self._subschemas[visit.rule]]
                yield Finding(visit.path, (*visit.rule, *keywords[:1]), "the value does not fit")

        stack = [explain(_Visit((), (), json))]
        while stack:
            cause = next(stack[-1], None)
            if cause is None:
                stack.pop()
            elif isinstance(cause, Finding):
                yield cause
            elif (cause.rule, cause.path) not in seen:
                stack.append(explain(cause))

    def _causes(self, visit: _Visit, fits: Callable[[_Visit], bool]) -> Iterator[Finding | _Visit]:
        """Yield the rules of a subschema that its value breaks, and the subschemas within it that are not met."""
        schema = self._subschemas[visit.rule]
        if schema is False:
            yield Finding(visit.path, visit.rule, "no value is allowed here")
            return
        for error in self._compile(self._assertions(schema)).iter_errors(visit.json):
            yield Finding((*visit.path, *error.instance_path), (*visit.rule, *error.schema_path), error.message)
        for keyword in ("anyOf", "oneOf"):
            count = sum(fits(_within(visit, keyword, number)) for number in range(len(schema.get(keyword, ()))))
            if keyword in schema and (count == 0 or (count > 1 and keyword == "oneOf")):
                verdict = "is valid under more than one" if count else "is not valid under any"
                message = f"the value {verdict} of the schemas listed in the '{keyword}' keyword"
                yield Finding(visit.path, (*visit.rule, keyword), message)
        if "not" in schema and fits(_within(visit, "not")):
            yield Finding(visit.path, (*visit.rule, "not"), "the value fits a schema that it must not fit")
        yield from (part for part in self._applications(visit, fits) if not fits(part))

    def _assertions(self, schema: dict[str, Any]) -> str:
        """Return the text of a schema with only those keywords that apply no other schema."""
        kept = {name: value for name, value in schema.items() if name not in _NO_ASSERTIONS}
        if schema.get("additionalProperties") is False:
            kept["additionalProperties"] = False
            kept |= {name: {key: {} for key in schema[name]} for name in _NAMED_SUBSCHEMAS[:2] if name in schema}
        kept["dependencies"] = {key: on for key, on in schema.get("dependencies", {}).items() if isinstance(on, list)}
        return _encode(kept | self._draft).decode()

    def _applications(self, visit: _Visit, fits: Callable[[_Visit], bool]) -> Iterator[_Visit]:
        """Yield the subschemas that a value and its parts all have to fit."""
        schema = self._subschemas[visit.rule]
        if visit.rule in self._targets:
            yield visit._replace(rule=self._targets[visit.rule])
        yield from (_within(visit, "allOf", number) for number in range(len(schema.get("allOf", ()))))
        if "if" in schema and (branch := "then" if fits(_within(visit, "if")) else "else") in schema:
            yield _within(visit, branch)
        if visit.json.lstrip().startswith(b"{"):
            yield from self._applications_to_object(visit, schema)
        elif visit.json.lstrip().startswith(b"["):
            yield from _applications_to_array(visit, schema)

    def _applications_to_object(self, visit: _Visit, schema: dict[str, Any]) -> Iterator[_Visit]:
        patterns = {
            key: self._compile(_encode({"pattern": key}).decode()) for key in schema.get("patternProperties", ())
        }
        for name, value in _decode_object(visit.json).items():
            rules = [("patternProperties", key) for key, pattern in patterns.items() if pattern.is_valid(_encode(name))]
            if name in schema.get("properties", ()):
                rules.append(("properties", name))
            for rule in rules:
                yield _Visit((*visit.rule, *rule), (*visit.path, name), bytes(value))
            if not rules and isinstance(schema.get("additionalProperties"), dict):
                yield _Visit((*visit.rule, "additionalProperties"), (*visit.path, name), bytes(value))
            for keyword in ("dependentSchemas", "dependencies"):
                if isinstance(schema.get(keyword, {}).get(name), dict | bool):
                    yield _within(visit, keyword, name)

    def _collect_subschemas(self) -> None:
        """Note the subschemas that the root reaches, each with only the keywords that count in its draft."""
        draft = str(self._draft.get("$schema"))
        ignored = next((keywords for name, keywords in _IGNORED.items() if name in draft), ())
        waiting: list[tuple[Steps, Any]] = [((), self._root)]
        while waiting:
            rule, schema = waiting.pop()
            if rule in self._subschemas or not isinstance(schema, dict | bool):
                continue
            self._subschemas[rule] = schema
            if isinstance(schema, bool):
                continue
            if "$ref" in schema and "draft-0" in draft:
                schema = {"$ref": schema["$ref"]}
            self._subschemas[rule] = schema = {name: value for name, value in schema.items() if name not in ignored}
            if target := self._resolve(rule, schema.get("$ref", "")):
                self._targets[rule] = target[0]
                waiting.append(target)
            for keyword, value in schema.items():
                if keyword in _NAMED_SUBSCHEMAS:
                    waiting += [((*rule, keyword, name), part) for name, part in value.items()]
                elif keyword in (*_SUBSCHEMAS, *_PART_SUBSCHEMAS) and isinstance(value, list):
                    waiting += [((*rule, keyword, number), part) for number, part in enumerate(value)]
                elif keyword in (*_SUBSCHEMAS, *_PART_SUBSCHEMAS):
                    waiting.append(((*rule, keyword), value))

    def _resolve(self, rule: Steps, reference: str) -> tuple[Steps, Any] | None:
        """Return the steps to the target of a reference, and the target. Return None unless it is a JSON pointer."""
        if reference != "#" and not reference.startswith("#/"):
            return None
        steps: Steps = ()
        target = value = self._root
        for count, step in enumerate(rule, 1):  # a pointer starts at the nearest schema that has a URI
            value = value[step]
            uri = value.get("$id") if isinstance(value, dict) else None
            if isinstance(uri, str) and not uri.startswith("#"):
                steps = rule[:count]
                target = value
        for token in unquote(reference).split("/")[1:]:
            step = int(token) if isinstance(target, list) else token.replace("~1", "/").replace("~0", "~")
            steps = (*steps, step)
            target = target[step]
        return steps, target


def pointer(steps: Steps) -> str:
    """Return the JSON pointer for steps into a schema."""
    return "/".join(["#", *(str(step).replace("~", "~0").replace("/", "~1") for step in steps)])


def _within(visit: _Visit, *steps: str | int) -> _Visit:
    return visit._replace(rule=(*visit.rule, *steps))


def _applications_to_array(visit: _Visit, schema: dict[str, Any]) -> Iterator[_Visit]:
    first, rest = ("items", "additionalItems") if isinstance(schema.get("items"), list) else ("prefixItems", "items")
    for number, value in enumerate(_decode_array(visit.json)):
        if number < len(schema.get(first, ())):
            yield _Visit((*visit.rule, first, number), (*visit.path, number), bytes(value))
        elif rest in schema:
            yield _Visit((*visit.rule, rest), (*visit.path, number), bytes(value))
