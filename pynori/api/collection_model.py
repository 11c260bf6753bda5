"""`CollectionModel`, the model of a class in one collection, whose unmarked documents may be of another class.

For the collection's base class, it has all fast paths of `ClassModel` from its first use on. `base_classes.py` decides
which class that is.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import IntEnum
from typing import Any, Protocol

import msgspec

from pynori.api.base_classes import OWN, UNKNOWN, Standing, Unmarked, find_standing, is_among, note_recorded_union
from pynori.api.document import Members, decode, members_of
from pynori.api.mapping.identities import Baseline
from pynori.api.mapping.marks import CLASS, mark_to_store
from pynori.api.mapping.relatives import ancestors_of, viewed_by
from pynori.api.mapping.shapes import shape_of
from pynori.api.models import ClassModel, model_of
from pynori.api.records import Stored
from pynori.api.values import to_json
from pynori.documents.classes import ClassRecord, distinct
from pynori.errors import DocumentDoesNotFit, InvalidArgument
from pynori.runtime.threadsafe.locking import Locked


class Use(IntEnum):
    """What a program does through a class. Each use includes the ones before it."""

    NONE = 0
    READ = 1
    CHANGE = 2  # updates and deletions
    STORE = 3  # new objects


class Recorder(Protocol):
    """The part of `Classes` that a model needs."""

    def record_use(self, model: CollectionModel[Any], use: Use) -> ClassRecord: ...
    def admit(self, model: CollectionModel[Any], kind: type) -> None: ...


class CollectionModel[T](ClassModel[T], Locked):
    """Any thread may use it. Threads that make its first calls at the same time each ask the catalog."""

    def __init__(self, plain: ClassModel[T], name: str, recorder: Recorder) -> None:
        vars(self).update(vars(plain))
        Locked.__init__(self)  # The lock guards changes, and is not held during a request.
        self.name = name
        self.is_named = False
        self.is_migrating = False  # The documents may have names that the class does not read.
        self._plain = plain
        self._recorder = recorder
        self._admitted = frozenset(self._classes)  # the classes whose objects it may store
        self._standing = Standing()
        self._has_relatives = False
        self.reset(None)

    def __reduce__(self) -> tuple[Any, ...]:
        return model_of, (self.kind,)

    def declare(self, is_named: bool, subclasses: Iterable[type]) -> None:
        """Note the arguments of one more call of `Database.collection`."""
        with self._lock:
            self.is_named |= is_named
            self.subclasses = distinct((*self.subclasses, *subclasses))

    def for_migration(self) -> CollectionModel[T]:
        """Return a copy that checks the results of a migration."""
        copy = CollectionModel(self._plain, self.name, self._recorder)
        copy.declare(self.is_named, self.subclasses)
        copy.reset(self.declared_base)
        copy.is_migrating = True
        return copy

    def takes(self, value: object) -> bool:
        return isinstance(value, self._classes)

    def reset(self, declared_base: type | None) -> None:
        """Have the next call ask the catalog. A call that is running goes on with what was known."""
        with self._lock:
            self.declared_base = declared_base
            self._use = Use.NONE  # for which `_standing` was looked up
            self._reads_whole = None
            # This keeps `usual_text` from its fast path until `members` has been called.
            self._has_good_aliases = False

    def prepare(self, writes: bool = False) -> None:
        if self._use < (use := Use.CHANGE if writes else Use.READ):
            self._look_up(use)

    def prepare_to_store(self) -> None:
        if self._use is not Use.STORE:
            self._plain._require_good_aliases()
            self._look_up(Use.STORE)

    def _look_up(self, use: Use) -> None:
        record = self._recorder.record_use(self, use)
        note_recorded_union(self._plain, record)
        standing = find_standing(self._plain, self.name, record, is_declared=self.declared_base is not None)
        # The loader takes a relative's document if that has all fields of the class.
        may_load_others = standing.is_exclusive or bool(viewed_by(self.shapes[0]))
        with self._lock:
            if use >= self._use:
                self._standing = standing
                self._has_relatives = len(self.shapes) == 1 and (standing.is_exclusive or bool(self.relatives()))
                self._use = use
                self._reads_whole = (
                    self._plain._reads_whole if standing.unmarked == OWN and not may_load_others else None
                )
                self._has_good_aliases = use is Use.STORE

    @property
    def _unmarked(self) -> Unmarked:
        return self._standing.unmarked

    def _class_of_unmarked(self, id: str) -> Unmarked:
        """Raises DocumentDoesNotFit if it is unknown, even after asking the catalog again."""
        self.prepare()
        if self._unmarked == UNKNOWN:
            self._look_up(self._use)
        if self._unmarked == UNKNOWN:
            raise self._refusal(id)
        return self._unmarked

    @property
    def owns_unmarked(self) -> bool:
        self.prepare()
        return self._standing.unmarked.is_own

    @property
    def has_relatives(self) -> bool:
        self.prepare()
        return self._has_relatives

    def is_partial(self) -> bool:
        if not self.has_relatives:
            return False
        if self.owns_unmarked and not self._standing.other_marks:  # Another program may have added a class.
            self._look_up(self._use)
        return not self.owns_unmarked or bool(self._standing.other_marks)

    @property
    def is_prepared(self) -> bool:
        return self._use is not Use.NONE and self._unmarked != UNKNOWN

    # ---- marked documents

    def relatives(self) -> set[str]:
        return super().relatives() | self._standing.other_marks

    def is_foreign(self, stored: Stored) -> bool:
        """Raises DocumentDoesNotFit if that is in doubt."""
        mark = self._other_class_name(stored)
        if mark is None or (mark not in self._plain.relatives() and self._plain.is_foreign(stored)):
            return super().is_foreign(stored)
        return self._leaves_out(mark, stored.id)

    def _leaves_out(self, mark: str, id: str) -> bool:
        """Return whether a mark other than its own ones is that of another class. Raises DocumentDoesNotFit."""
        self.prepare()
        if self._is_in_doubt(mark):
            self._look_up(self._use)
        if self._is_in_doubt(mark):
            raise _misfit(
                id,
                f"document '{id}' has the mark {mark!r}, and it is not known whether that means {self._title}. If that "
                "class was renamed, use @pynori.marked(formerly=...). If both share the collection, declare them with "
                "subclasses=. For a view, use Results.of().",
            )
        return mark in self.relatives()

    def _is_in_doubt(self, mark: str) -> bool:
        standing = self._standing
        if mark in self._plain.relatives():
            is_ancestor = any(is_among(ancestor, [mark]) for ancestor in ancestors_of(self.shapes))
            return not (standing.is_member or is_ancestor) and mark in viewed_by(self.shapes[0])
        return standing.is_exclusive and not (standing.is_member and mark in standing.other_marks)

    def _refuse_other_class(self, members: Members, id: str) -> None:
        mark = decode(to_json(members[CLASS]))
        if isinstance(mark, str) and mark not in self.own_names() and self._leaves_out(mark, id):
            raise _misfit(id, f"document '{id}' is not a valid {self._title}: its class is {mark}")

    # ---- reads

    def _read_members(self, stored: Stored) -> T:
        if self._use is Use.NONE or self._unmarked is not OWN:
            if not stored.id or stored.json.find(b'"@projection"') >= 0:
                return self._plain.read(stored)
            self.prepare()
        return super()._read_members(stored)

    def _build_object(self, members: Members, id: str, what: str = "the value", is_stored: bool = False) -> T:
        is_unmarked = bool(id) and (len(self.shapes) > 1 or not self.owns_unmarked) and self._lacks_mark(members)
        if is_unmarked:
            unmarked = self._class_of_unmarked(id)
            if not unmarked.is_readable:
                raise self._refusal(id)
            if unmarked.mark:
                members = {CLASS: unmarked.mark, **members}
        elif id and CLASS in members and len(self.shapes) == 1:
            self._refuse_other_class(members, id)
        try:
            return super()._build_object(members, id, what, is_stored)
        except DocumentDoesNotFit as error:
            if is_unmarked:
                error.add_note(f"The document has no mark. You can declare {self._advice}")
            raise

    def _lacks_mark(self, members: Members) -> bool:
        """A tag field names a class as well as a mark does."""
        return CLASS not in members and not any(name in members for name, _ in self._tags)

    def _refusal(self, id: str) -> DocumentDoesNotFit:
        if mark := self._unmarked.mark:
            reason = f"so its class is {mark}, not {self._title}. If that is wrong, declare"
        else:
            reason = f"and '{self.name}' may have objects of other classes than {self._title}. Declare"
        return _misfit(id, f"document '{id}' has no mark, {reason} {self._advice}")

    @property
    def _advice(self) -> str:
        call = f"db.collection({self._title}, {self.name!r}, base=...)"
        return f"the class of the unmarked documents: {call}. For a view of them, use Results.of()."

    def _other_class_name(self, stored: Stored) -> str | None:
        """Raises DocumentDoesNotFit for an unmarked document whose class is unknown."""
        if self.owns_unmarked or not self._lacks_mark(members_of(stored.json)):
            return super()._other_class_name(stored)
        mark = self._class_of_unmarked(stored.id).mark
        return None if mark in ("", *self.own_names()) else mark

    # ---- writes

    def _require_good_aliases(self) -> None:
        self._plain._require_good_aliases()

    def text(self, value: Any) -> bytes:
        text = self._plain.text(value)
        if self.owns_unmarked or not isinstance(value, self._classes):
            return text
        return to_json(self._marked(members_of(text)))

    def with_changes(self, baseline: Baseline, value: T, after: Members, id: str, is_new: bool = False) -> Members:
        self.prepare(writes=True)
        if is_new:
            self._admit(value)
        return super().with_changes(baseline, value, after, id, is_new)

    def members(self, value: Any) -> Members:
        self.prepare_to_store()
        members = self._plain.members(value)
        self._admit(value)
        return members if self._unmarked.is_own else self._marked(members)

    def _admit(self, value: Any) -> None:
        """Raise InvalidArgument for an object of a subclass that the collection does not have."""
        if type(value) not in self._admitted and isinstance(value, self._classes):
            self._recorder.admit(self, type(value))
            with self._lock:
                self._admitted |= {type(value)}

    def _marked(self, members: Members) -> Members:
        """Add the mark of the class itself. Its subclasses and the members of a union have theirs."""
        if CLASS in members or len(self.shapes) > 1:
            return members
        shape = shape_of(self.shapes[0].of)
        assert shape is not None
        try:
            return {CLASS: msgspec.Raw(to_json(mark_to_store(self.shapes, shape))), **members}
        except ValueError as error:
            raise InvalidArgument(str(error)) from error

    def usual_texts(self, values: Sequence[Any]) -> list[bytes] | None:
        self.prepare_to_store()
        return self._plain.usual_texts(values) if self._unmarked.is_own else None

    def usual_bodies(self, values: Sequence[Any], collection: str) -> list[bytes] | None:
        self.prepare_to_store()
        return self._plain.usual_bodies(values, collection) if self._unmarked.is_own else None


def _misfit(id: str, message: str) -> DocumentDoesNotFit:
    refusal = DocumentDoesNotFit(message)
    vars(refusal)["document_id"] = id
    return refusal
