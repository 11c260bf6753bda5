"""Validates the definition of an ETL task, as RavenDB's clients send it, and analyzes its scripts.

A task has one or more *transforms*. Each is a script with the collections that it reads. A script *loads* an object by
calling `loadTo<Name>(...)` or `loadTo('Name', ...)`, where the name is that of a collection, table or queue of the
target. It may also define *behavior functions*, which veto deletions or choose the counters and time series to send.

The analysis looks at a script's tokens and never runs it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from typing import Any, Final

from pynori import limits
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.js.engine import Program
from pynori.js_syntax.code import Code
from pynori.js_syntax.facts import ScriptFacts, facts_of
from pynori.js_syntax.tokens import NAME, PROPERTY
from pynori.letters import to_lower
from pynori.parts.fields import OBJECTS, SWITCH, TEXT, TEXTS, typed

Definition = Mapping[str, Any]
UNENCRYPTED: Final = "AllowEtlOnNonEncryptedChannel"

_LOAD_TO: Final = "loadTo"
_BEHAVIOR = re.compile(r"deleteDocumentsBehavior|(?:deleteDocuments|loadCounters|loadTimeSeries)Of(\w+)Behavior")
_LIKE_BEHAVIOR = re.compile(r"(?:delete|load).*behaviou?rs?", re.IGNORECASE)
_DECLARING: Final = ("function", "const", "let", "var")


@dataclass(frozen=True)
class Transform:
    """One script of a task, with the collections that it reads."""

    name: str
    collections: tuple[str, ...]  # An empty tuple stands for all collections.
    source: str
    id_postfix: str = ""

    @classmethod
    def of(cls, given: Definition) -> Transform:
        """Create a transform from an item of `Transforms` that has already been validated."""
        collections = () if given["ApplyToAllDocuments"] else tuple(given["Collections"])
        return cls(given["Name"], collections, given["Script"] or "", given["DocumentIdPostfix"] or "")

    @property
    def facts(self) -> ScriptFacts:
        return facts_of(self.source)

    @property
    def is_empty(self) -> bool:
        """Whether the script has nothing but blanks and comments."""
        return not self._code.tokens

    def loaded(self) -> list[str]:
        """The collections, tables or queues that the script names in its `loadTo` calls."""
        return list(self._loaded)

    def computes_names(self) -> bool:
        """Return whether the script may load to a name that `loaded` does not list."""
        return any(name is None for name, _ in _loads(self._code))

    def behaviors(self) -> list[str]:
        """Return the names of the behavior functions that the script declares with the keyword `function`."""
        return self._declared(_BEHAVIOR, "function")

    def delete_behaviors(self) -> list[str]:
        """Return the delete behaviors that the script defines, also in a form that `behaviors` does not recognize."""
        names = self._declared(_BEHAVIOR, *_DECLARING)
        return [name for name in names if name.startswith("deleteDocuments")]

    def behavior_collections(self) -> dict[str, str]:
        """Return the collection of each behavior function that is for a single one, by the function's name."""
        matches = filter(None, map(_BEHAVIOR.fullmatch, self.behaviors()))
        return {match[0]: match[1] for match in matches if match[1]}

    def refuse_uncalled_behaviors(self) -> None:
        """Raise InvalidArgument for what is meant as a behavior function, but would never be called."""
        for name in self._declared(_LIKE_BEHAVIOR, *_DECLARING):
            if name in self.behaviors():
                continue
            if _BEHAVIOR.fullmatch(name):
                raise InvalidArgument(f"{name} would never be called. Declare it as `function {name}(...)`.")
            is_used_by_script = sum(token.kind == NAME and token.value == name for token in self._code.tokens) > 1
            if not is_used_by_script:
                raise InvalidArgument(
                    f"{name} would never be called. Name it deleteDocumentsBehavior, or deleteDocumentsOf, "
                    "loadCountersOf or loadTimeSeriesOf followed by a collection and Behavior."
                )
        for name, collection in self.behavior_collections().items():
            if self.collections and to_lower(collection) not in map(to_lower, self.collections):
                raise InvalidArgument(
                    f"{name} would never be called, because the script reads {', '.join(self.collections)} and not "
                    f"'{collection}'. Correct the function's name, or remove it."
                )

    def mentions(self, *functions: str) -> bool:
        """Return whether the script may call one of these functions or methods."""
        facts = self.facts
        return any(name in facts.called_names or name in facts.global_names for name in functions)

    def may_load(self, table: str, field: str) -> bool:
        """Return whether an object that the script loads to a SQL table can have a field, in any case.

        That is so unless all objects are literals that do not name it, or variables that plainly hold such literals.
        """
        code = self._code
        if not code.is_certain:
            return True
        for name, arguments in _loads(code):
            if name is not None and to_lower(name) == to_lower(table):
                fields = _fields_of_argument(code, arguments[0]) if len(arguments) == 1 else None
                if fields is None or to_lower(field) in fields:
                    return True
        return False

    def program(self, flavour: str, realm: str) -> Program:
        """Return the script as a program for the JavaScript engine. `flavour` tells etl.js the kind of target."""
        return Program("etl", (self.source,), (flavour, *self._loaders(), *self.behaviors()), realm)

    @cached_property
    def _code(self) -> Code:
        return Code(self.source)

    @cached_property
    def _loaded(self) -> tuple[str, ...]:
        suffixes = (loader.removeprefix(_LOAD_TO) for loader in self._loaders())
        named = (name for name, _ in _loads(self._code) if name is not None)
        return tuple(dict.fromkeys((*suffixes, *named)))

    def _loaders(self) -> list[str]:
        """Return the names `loadTo<Name>`. Any word counts, since a script without one sends documents unchanged."""
        return [word for word in self.facts.words if word.startswith(_LOAD_TO) and word != _LOAD_TO]

    def _declared(self, pattern: re.Pattern[str], *keywords: str) -> list[str]:
        tokens = self._code.tokens
        names = (name.value for keyword, name in pairwise(tokens) if keyword.text in keywords and name.kind == NAME)
        return list(dict.fromkeys(filter(pattern.fullmatch, names)))


def _loads(code: Code) -> Iterator[tuple[str | None, list[range]]]:
    """Yield each use of `loadTo` and `loadTo<Name>`: the name, or None if it is computed, and the further arguments.

    A function that is passed on instead of being called has no arguments.
    """
    for position in code.positions_of(NAME, PROPERTY):
        function = code[position].value
        if not function.startswith(_LOAD_TO):
            continue
        opening = code.call_after(position)
        arguments = [] if opening is None else code.items(opening)
        if function != _LOAD_TO:
            yield function.removeprefix(_LOAD_TO), arguments
        elif len(arguments) > 1 and len(arguments[0]) == 1 and code[arguments[0].start].is_literal_string:
            yield code[arguments[0].start].value, arguments[1:]
        elif opening is not None or code.is_variable(position):
            yield None, arguments[1:]


def _fields_of_argument(code: Code, argument: range) -> set[str] | None:
    """Return the fields that an argument may have, in lower case, or None if it may have any."""
    if code.has(argument.start, "{") and code.closing(argument.start) == argument.stop - 1:
        return _fields_of_literal(code, argument.start)
    if len(argument) == 1 and code[argument.start].kind == NAME and not code.has(argument.start, "this"):
        return _fields_of_variable(code, code[argument.start].value)
    return None


def _fields_of_variable(code: Code, variable: str) -> set[str] | None:
    """Return the fields of the literals that a variable is given, and the properties that the script names on it.

    Return None for a variable that is used in any other way than these and being loaded.
    """
    sole_arguments = [arguments[0] for _, arguments in _loads(code) if len(arguments) == 1]
    loaded_positions = {argument.start for argument in sole_arguments if len(argument) == 1}
    fields: set[str] = set()
    has_literal = False
    for position in code.positions_of(NAME):
        if code[position].value != variable or not code.is_variable(position) or position in loaded_positions:
            continue
        if (member := code.member_after(position)) is not None:
            fields.add(to_lower(member[0]))
            continue
        if not code.has(position + 1, "=", "{"):
            return None
        following = code[code.closing(position + 2) + 1]
        ends_statement = following.text in (";", ",") or (following.begins_line and following.text != ".")
        literal_fields = _fields_of_literal(code, position + 2) if ends_statement else None
        if literal_fields is None:
            return None
        fields |= literal_fields
        has_literal = True
    return fields if has_literal else None


def _fields_of_literal(code: Code, opening: int) -> set[str] | None:
    """Return the keys of an object literal at any depth, or None if it has a spread or a computed key."""
    fields = set()
    for position in range(opening + 1, code.closing(opening)):
        if code.has(position, "...") or code.has(position, "]", ":"):
            return None
        if code[position].kind != PROPERTY and code[position + 1].text in (":", ",", "}"):
            fields.add(to_lower(code[position].value))
    return fields


def checked_task(given: dict[str, Any], needs_scripts: bool) -> dict[str, Any]:
    """Validate the fields that all kinds of ETL task share, and return the task with their defaults filled in.

    Raises: InvalidArgument, LimitExceeded.
    """
    task = typed(given, Transforms=OBJECTS, **{UNENCRYPTED: SWITCH})
    transforms = [_checked_transform(each, needs_scripts) for each in task.get("Transforms") or ()]
    if not transforms:
        raise InvalidArgument("an ETL task must have at least one script in 'Transforms'")
    if len(transforms) > limits.ETL_SCRIPTS_MAX:
        raise LimitExceeded(f"an ETL task can have at most {limits.ETL_SCRIPTS_MAX} scripts (ETL_SCRIPTS_MAX)")
    if len({to_lower(each["Name"]) for each in transforms}) < len(transforms):
        raise InvalidArgument("the scripts of an ETL task must have different names")
    return task | {
        "Transforms": transforms,
        "MentorNode": task.get("MentorNode"),
        **{field: bool(task.get(field)) for field in ("PinToMentorNode", UNENCRYPTED)},
    }


def _checked_transform(given: Definition, needs_script: bool) -> dict[str, Any]:
    given = typed(
        given, Name=TEXT, Script=TEXT, Collections=TEXTS, ApplyToAllDocuments=SWITCH, Disabled=SWITCH,
        DocumentIdPostfix=TEXT,
    )  # fmt: skip
    name = given.get("Name") or ""
    if not name.strip():
        raise InvalidArgument("each script in 'Transforms' must have a 'Name'")
    whole: dict[str, Any] = {
        "Name": name,
        "Disabled": bool(given.get("Disabled")),
        "Collections": given.get("Collections") or [],
        "ApplyToAllDocuments": bool(given.get("ApplyToAllDocuments")),
        "Script": given.get("Script"),
        "DocumentIdPostfix": given.get("DocumentIdPostfix"),
    }
    if bool(whole["Collections"]) == whole["ApplyToAllDocuments"] or not all(whole["Collections"]):
        raise InvalidArgument(f"the script '{name[:60]}' must have either 'Collections' or 'ApplyToAllDocuments'")
    transform = Transform.of(whole)
    if transform.is_empty and needs_script:
        raise InvalidArgument(f"the script '{name[:60]}' must not be empty")
    if not transform.is_empty and not transform.loaded() and (needs_script or not transform.behaviors()):
        raise InvalidArgument(f"the script '{name[:60]}' must call loadTo<Name>(...) or loadTo('Name', ...)")
    return whole
