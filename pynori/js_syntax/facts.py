"""Says what a script uses, judging by its tokens.

Each fact errs on one side: a script may do less than its facts say, but not more. These rules hold for all of them:

- Comments do not count, and strings count only in `words`.
- Scopes are not followed, so a variable of the script counts as the global one of the same name.
- A value that is passed on or asked for a computed member may be used in any way.
- In a script that names `globalThis`, every word may be the name of a global variable.
- In a source whose tokens are not certain, every word of the text may be one, also in what looks like a comment.

A name that a script puts together at run time, as in `globalThis['lo' + 'ad']`, is not seen.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from pynori.js_syntax.code import Code
from pynori.js_syntax.tokens import ASSIGNMENTS, NAME, NUMBER, PROPERTY, STRING, TEMPLATE
from pynori.runtime.threadsafe.cache import LruCache

_WORD: Final = re.compile(r"@[\w-]+|[\w$]+")  # The first form is that of the names in a document's metadata.
_LOADING_FUNCTIONS: Final = frozenset(["load", "loadPath"])
# Scripts get the time and random numbers only from these objects. Their other members lead to neither.
_VOLATILE_MEMBERS: Final = {
    "Date": frozenset(["now", "call", "apply", "bind", "prototype", "valueOf"]),
    "Math": frozenset(["random", "valueOf"]),
    "crypto": frozenset(["randomUUID", "getRandomValues", "getRandomValuesBase64", "valueOf"]),
}
_CACHED_CHARACTERS_MAX: Final = 1 << 20  # of all sources whose facts are kept
_ENTRY_SIZE: Final = 1 << 10  # what the facts of an empty source count in that cache


@dataclass(frozen=True, slots=True)
class ScriptFacts:
    """What a script may do."""

    words: tuple[str, ...]  # names, numbers and the words in strings, which may all name a property; in their order
    global_names: frozenset[str]
    called_names: frozenset[str]  # of functions and of methods
    not_only_called: frozenset[str]  # the global names that have a use other than `name(...)`
    used_whole: frozenset[str]  # the global names that have a use other than `name.property`
    assigned_properties: frozenset[str]  # those that it assigns, updates or deletes by name, of whatever object
    loaded_collections: frozenset[str] | None  # by `load` and `loadPath`; None: it may load from any collection
    loads_untracked: bool  # by `noTracking.load`
    is_volatile: bool  # It reads the time or random numbers, so two runs over the same document may differ.

    @property
    def parameters(self) -> frozenset[str]:
        """The parameters that it reads as `$name`, without their dollar signs."""
        return frozenset(name[1:] for name in self.global_names if name[0] == "$" and len(name) > 1)

    @property
    def reads_all_parameters(self) -> bool:
        return "args" in self.global_names


_cache: Final[LruCache[tuple[str, ...], ScriptFacts]] = LruCache(_CACHED_CHARACTERS_MAX)


def facts_of(*sources: str) -> ScriptFacts:
    """Return the facts of a script. Its sources run together, as an expression does with its declared functions."""
    facts = _cache.get(sources)
    if facts is None:
        facts = _read_facts([Code(source) for source in sources])
        _cache.put(sources, facts, _ENTRY_SIZE + sum(map(len, sources)))
    return facts


def _read_facts(codes: list[Code]) -> ScriptFacts:
    words = dict.fromkeys(word for code in codes for word in _words(code))
    reader = _Reader()
    for code in codes:
        if not code.is_certain:
            unseen_words = _WORD.findall(code.source)
            words.update(dict.fromkeys(unseen_words))
            reader.note_any_use(unseen_words)
    has_global_object = "globalThis" in words
    for code in codes:
        for position in code.positions_of(NAME, PROPERTY, STRING, TEMPLATE):
            reader.read(code, position, may_be_global=has_global_object)
    if has_global_object or ("Date" in words and "constructor" in words):  # Every date leads to `Date`.
        reader.is_volatile = True
    return ScriptFacts(
        words=tuple(words),
        global_names=frozenset(reader.global_names),
        called_names=frozenset(reader.called_names),
        not_only_called=frozenset(reader.not_only_called),
        used_whole=frozenset(reader.used_whole),
        assigned_properties=frozenset(name for code in codes for name in _assigned_properties(code)),
        loaded_collections=None if reader.loads_from_any else frozenset(reader.loaded_collections),
        loads_untracked=reader.loads_untracked and "load" in words,
        is_volatile=reader.is_volatile,
    )


def _words(code: Code) -> Iterator[str]:
    for token in code.tokens:
        if token.kind in (NAME, PROPERTY, NUMBER):
            yield token.value
        elif token.kind in (STRING, TEMPLATE):
            yield from _WORD.findall(token.value)


class _Reader:
    """Gathers the facts that come from the uses of names. Its attributes are as in `ScriptFacts`."""

    def __init__(self) -> None:
        self.global_names: set[str] = set()
        self.called_names: set[str] = set()
        self.not_only_called: set[str] = set()
        self.used_whole: set[str] = set()
        self.loaded_collections: set[str] = set()
        self.loads_from_any = False
        self.loads_untracked = False
        self.is_volatile = False

    def note_any_use(self, names: Iterable[str]) -> None:
        """Note global names of whose use nothing is known."""
        unknown = set(names)
        self.global_names |= unknown
        self.called_names |= unknown
        self.not_only_called |= unknown
        self.used_whole |= unknown
        self.loads_from_any |= not unknown.isdisjoint(_LOADING_FUNCTIONS)
        self.loads_untracked |= "noTracking" in unknown
        self.is_volatile |= not unknown.isdisjoint(_VOLATILE_MEMBERS)

    def read(self, code: Code, position: int, *, may_be_global: bool) -> None:
        """Note the use of a name or a string. With `may_be_global`, it may name a member of the global object."""
        token = code[position]
        if token.kind in (STRING, TEMPLATE):
            if token.is_literal_string and code.has(position + 1, "]") and code.call_after(position + 1) is not None:
                self.called_names.add(token.value)
            if may_be_global:
                self.note_any_use(_WORD.findall(token.value))
            return
        if code.call_after(position) is not None:
            self.called_names.add(token.value)
        if may_be_global or code.is_variable(position):
            self._read_variable(code, position)

    def _read_variable(self, code: Code, position: int) -> None:
        name = code[position].value
        self.global_names.add(name)
        if code.call_after(position) is None or code[position - 1].text == "new":
            self.not_only_called.add(name)
        if code[position + 2].kind != PROPERTY:
            self.used_whole.add(name)
        if name in _LOADING_FUNCTIONS:
            collection = _collection_of_load(code, position)
            if collection is None:
                self.loads_from_any = True
            else:
                self.loaded_collections.add(collection)
        elif name == "noTracking":
            self.loads_untracked |= _may_reach(code, position, frozenset(["load", "valueOf"]))
        elif name in _VOLATILE_MEMBERS and not (_is_stable_use_of_date(code, position) or _is_receiver(code, position)):
            self.is_volatile |= _may_reach(code, position, _VOLATILE_MEMBERS[name])


def _collection_of_load(code: Code, position: int) -> str | None:
    """Return the collection in `load(id, 'Collection')`, or None for any other use of a function that loads."""
    opening = code.call_after(position)
    if code[position].value != "load" or opening is None:
        return None
    arguments = code.items(opening)
    if len(arguments) != 2 or len(arguments[1]) != 1 or code[opening + 1].text == "...":
        return None
    collection = code[arguments[1].start]
    return collection.value if collection.is_literal_string and collection.value else None


def _may_reach(code: Code, position: int, members: frozenset[str]) -> bool:
    """Return whether the use of an object at a position may lead to one of these members."""
    member = code.member_after(position)
    return member is None or member[0] in members


def _is_stable_use_of_date(code: Code, position: int) -> bool:
    """Return whether a name is that in `new Date(value)` or in `instanceof Date`."""
    if code[position].value != "Date":
        return False
    if code[position - 1].text == "instanceof":
        return code[position + 1].text not in (".", "?.", "[", "(")
    is_constructed = code[position - 1].text == "new" and code[position + 1].text == "("
    return is_constructed and code[position + 2].text not in (")", "...")


def _is_receiver(code: Code, position: int) -> bool:
    """Return whether a name is the second `Math` in `Math.max.apply(Math, values)`, or in the same with `call`.

    That is another way to write `Math.max(...values)`, so the first `Math` alone says whether it is volatile.
    """
    owner = position - 6  # The tokens before it are `Math`, `.`, `max`, `.`, `apply` and `(`.
    if not (code.has(owner, "Math", ".") and code.is_variable(owner)):
        return False
    is_passed = any(code.has(owner + 3, ".", method, "(", "Math") for method in ("apply", "call"))
    return is_passed and code[position + 1].text in (",", ")")


def _assigned_properties(code: Code) -> Iterator[str]:
    """Yield the names of the properties that are changed, as in `a.b = 1`, `a['b']++` and `delete a.b`."""
    for position, token in enumerate(code.tokens):
        if token.text in (".", "["):
            member = code.member_after(position - 1)
            if member is not None:
                member_name, member_end = member
                if _changes_what_it_follows(code, member_end + 1):
                    yield member_name
        elif token.text in ("delete", "++", "--") and code[position + 1].kind == NAME:
            name = _last_member(code, position + 1)
            if name is not None and not _changes_what_it_follows(code, position):
                yield name


def _changes_what_it_follows(code: Code, position: int) -> bool:
    """Return whether a token is an assignment, or an update such as `++` that follows its operand."""
    operator = code[position]
    follows_operand = code[position - 1].kind == PROPERTY or code[position - 1].text == "]"
    is_postfix = operator.text in ("++", "--") and follows_operand and not operator.begins_line
    return is_postfix or operator.text in ASSIGNMENTS


def _last_member(code: Code, position: int) -> str | None:
    """Return the last name of the path that begins at a position, or None if it is computed or the path has none."""
    name = None
    while True:
        if (member := code.member_after(position)) is not None:
            name, position = member
        elif code[position + 1].text in ("[", "("):
            name = None
            position = code.closing(position + 1)
        else:
            return name
