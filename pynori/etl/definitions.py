"""The definition of an ETL task as RavenDB's clients send it: its checks, and what its scripts mention."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from pynori import limits
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.js.engine import Program
from pynori.parts.fields import OBJECTS, SWITCH, TEXT, TEXTS, typed

Definition = Mapping[str, Any]
UNENCRYPTED: Final = "AllowEtlOnNonEncryptedChannel"

_STRING = r"""'(?:[^'\\\n]|\\.)*'|"(?:[^"\\\n]|\\.)*\""""
_COMMENT = re.compile(rf"({_STRING}|`(?:[^`\\]|\\.)*`|\\.)|//[^\n]*|/\*.*?\*/", re.DOTALL)
_LOAD_TO = re.compile(r"(?<![\w$])loadTo(\w+)")
_LOAD_TO_ANY = re.compile(r"(?<![\w$])loadTo\s*\(")
_LOAD_TO_NAMED = re.compile(r"""(?<![\w$])loadTo\s*\(\s*(?:'([^'\\\n]*)'|"([^"\\\n]*)"|`([^`\\$]*)`)\s*,""")
_BRACKET = re.compile(rf"{_STRING}|`(?:[^`\\]|\\.)*`|\\.|([{{}}])")
_LITERAL_BEGINNING = re.compile(r"\s*(?:\(\s*)?(?=\{)")
_VARIABLE_ARGUMENT = re.compile(r"\s*(?:\(\s*)?([A-Za-z_$][\w$]*)\s*\)")
_STRING_OR_KEY = re.compile(rf"{_STRING}|[{{,]\s*[\w$]+\s*:")
_OPEN_NAMES = re.compile(r"\.\.\.|\]\s*:")  # a spread, or a computed name
_BEHAVIOR = re.compile(r"\bfunction\s+((?:deleteDocuments(?:Of\w+)?|loadCountersOf\w+|loadTimeSeriesOf\w+)Behavior)\b")
_DELETE_BEHAVIOR = re.compile(r"\b(?:function|const|let|var)\s+(deleteDocuments(?:Of\w+)?Behavior)\b")


@dataclass(frozen=True, slots=True)
class Transform:
    """One script of a task, with the collections that it reads."""

    name: str
    collections: tuple[str, ...]  # (): all
    source: str
    code: str  # the source without its comments
    id_postfix: str = ""

    @classmethod
    def of(cls, given: Definition) -> Transform:
        """given: checked."""
        source = given["Script"] or ""
        collections = () if given["ApplyToAllDocuments"] else tuple(given["Collections"])
        code = _COMMENT.sub(lambda found: found[1] or " ", source).strip()
        return cls(given["Name"], collections, source, code, given["DocumentIdPostfix"] or "")

    def loaded(self) -> list[str]:
        """The collections, tables or queues that the script names in its `loadTo` calls."""
        named = ("".join(each) for each in _LOAD_TO_NAMED.findall(self.code))
        return list(dict.fromkeys((*_LOAD_TO.findall(self.code), *named)))

    def computes_names(self) -> bool:
        """Return whether the script may load to a name that `loaded` does not list."""
        return any(not _LOAD_TO_NAMED.match(self.code, call.start()) for call in _LOAD_TO_ANY.finditer(self.code))

    def behaviors(self) -> list[str]:
        return list(dict.fromkeys(_BEHAVIOR.findall(self.code)))

    def delete_behaviors(self) -> list[str]:
        """Return the delete behaviors that the script defines, also in a form that `behaviors` does not recognize."""
        return _DELETE_BEHAVIOR.findall(self.code)

    def mentions(self, *functions: str) -> bool:
        return re.search(rf"\b(?:{'|'.join(functions)})\s*\(", self.code) is not None

    def may_load(self, table: str, field: str) -> bool:
        """Return whether an object that the script loads to a SQL table can have a field, in any case.

        That is so unless all objects are literals that do not name it, or variables that plainly hold such literals.
        """
        calls = [call for call in _LOAD_TO.finditer(self.code) if call[1].lower() == table.lower()]
        calls += [
            call for call in _LOAD_TO_NAMED.finditer(self.code) if "".join(call.groups("")).lower() == table.lower()
        ]
        name = re.compile(rf"(?<![\w$.]){re.escape(field)}['\"]?\s*[:,}}]", re.IGNORECASE)
        literals = (_literal_at(self.code, call.end()) or _variable_at(self.code, call.end()) for call in calls)
        return any(literal is None or _OPEN_NAMES.search(literal) or name.search(literal) for literal in literals)

    def program(self, flavour: str, realm: str) -> Program:
        loaders = dict.fromkeys(f"loadTo{name}" for name in _LOAD_TO.findall(self.code))
        return Program("etl", (self.source,), (flavour, *loaders, *self.behaviors()), realm)


def _literal_at(code: str, start: int) -> str | None:
    """Return the object literal that is the last argument of a call, or None if the argument is something else."""
    beginning = _LITERAL_BEGINNING.match(code, start)
    return beginning and _literal_before(r"\s*\)", code, beginning.end())


def _variable_at(code: str, start: int) -> str | None:
    """Return the literals and properties that the variable in a call is given, as literals.

    Returns None for any other argument, and for a variable that is used in any other way than these and being loaded.
    """
    if (argument := _VARIABLE_ARGUMENT.match(code, start)) is None:
        return None
    calls = (*_LOAD_TO.finditer(code), *_LOAD_TO_NAMED.finditer(code))
    loaded_at = {loaded.start(1) for call in calls if (loaded := _VARIABLE_ARGUMENT.match(code, call.end()))}
    literals: list[str | None] = []
    properties: list[str] = []
    others = [found.span() for found in _STRING_OR_KEY.finditer(code)]
    for use in re.finditer(rf"(?<![\w$.]){re.escape(argument[1])}(?![\w$])(?:\.([\w$]+)|\s*(=)\s*(?=\{{))?", code):
        if any(first <= use.start() < end for first, end in others):
            continue
        if use[1]:
            properties.append(f"{{{use[1]}}}")
        elif use[2]:
            literals.append(_literal_before(r"[ \t]*[;,\r\n]", code, use.end()))
        elif use.start() not in loaded_at:
            return None
    if not literals or None in literals or argument[1] == "this":
        return None
    return "".join([*filter(None, literals), *properties])


def _literal_before(ending: str, code: str, start: int) -> str | None:
    """Return the object literal that begins at `start`, if the pattern `ending` follows it."""
    depth = 0
    for bracket in _BRACKET.finditer(code, start):
        depth += {"{": 1, "}": -1}.get(bracket[1], 0)
        if depth == 0:
            return code[start : bracket.end()] if re.match(ending, code[bracket.end() :]) else None
    return None


def checked_task(given: dict[str, Any], needs_scripts: bool) -> dict[str, Any]:
    """The fields that all kinds have. Raises: InvalidArgument, LimitExceeded."""
    task = typed(given, Transforms=OBJECTS, **{UNENCRYPTED: SWITCH})
    transforms = [_checked_transform(each, needs_scripts) for each in task.get("Transforms") or ()]
    if not transforms:
        raise InvalidArgument("an ETL task must have at least one script in 'Transforms'")
    if len(transforms) > limits.ETL_SCRIPTS_MAX:
        raise LimitExceeded(f"an ETL task can have at most {limits.ETL_SCRIPTS_MAX} scripts (ETL_SCRIPTS_MAX)")
    if len({each["Name"].lower() for each in transforms}) < len(transforms):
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
    if not transform.code and needs_script:
        raise InvalidArgument(f"the script '{name[:60]}' must not be empty")
    if transform.code and not transform.loaded() and (needs_script or not transform.behaviors()):
        raise InvalidArgument(f"the script '{name[:60]}' must call loadTo<Name>(...) or loadTo('Name', ...)")
    return whole
