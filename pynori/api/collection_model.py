"""`CollectionModel`, the model of a class in one collection, whose unmarked documents may be of another class.

For the collection's base class, it has all fast paths of `ClassModel` from its first use on. `classes.py` decides which
class that is.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from pynori.api.document import Members, members_of
from pynori.api.mapping.marks import CLASS, mark_to_store
from pynori.api.mapping.shapes import shape_of
from pynori.api.models import ClassModel, model_of
from pynori.api.records import Stored
from pynori.api.values import to_json
from pynori.errors import DocumentDoesNotFit, InvalidArgument
from pynori.runtime.threadsafe.locking import Locked


class Unmarked(NamedTuple):
    """What a class makes of the documents that have no mark."""

    mark: str = ""  # that of their class, if it is known and is another one
    is_readable: bool = True
    is_own: bool = False  # The class stores its objects without a mark.
    is_final: bool = True  # Otherwise the collection is empty, and any class may yet become its base.


OWN: Final = Unmarked(is_own=True)
UNKNOWN: Final = Unmarked(is_readable=False)


class CollectionModel[T](ClassModel[T], Locked):
    """Any thread may use it. Threads that make its first calls at the same time each ask the catalog."""

    def __init__(
        self, plain: ClassModel[T], name: str, find_unmarked: Callable[[CollectionModel[T], bool, bool], Unmarked]
    ) -> None:
        vars(self).update(vars(plain))
        Locked.__init__(self)  # The lock guards changes, and is not held during a request.
        self.name = name
        self.is_named = False
        self._plain = plain
        self._find_unmarked = find_unmarked
        self.reset(None)

    def __reduce__(self) -> tuple[Any, ...]:
        return model_of, (self.kind,)

    def note_named(self) -> None:
        """Record that the program has given the name of the collection."""
        with self._lock:
            self.is_named = True

    def reset(self, declared_base: type | None) -> None:
        """Have the next call ask the catalog."""
        with self._lock:
            self.declared_base = declared_base
            self._known: Unmarked | None = None
            self._may_write = False
            self._may_store = False
            self._reads_whole = None
            # This keeps `usual_text` from its fast path until `members` has been called.
            self._has_good_aliases = False

    def prepare(self, writes: bool = False) -> None:
        if (known := self._known) is None or not known.is_final or (writes and not self._may_write):
            unmarked = self._find_unmarked(self, writes, False)
            with self._lock:
                self._adopt(unmarked)
                self._may_write |= writes

    def prepare_to_store(self) -> None:
        if not self._may_store:
            self._plain._require_good_aliases()
            unmarked = self._find_unmarked(self, True, True)
            with self._lock:
                self._adopt(unmarked)
                self._may_write = self._may_store = self._has_good_aliases = True

    def _adopt(self, unmarked: Unmarked) -> None:
        self._reads_whole = self._plain._reads_whole if unmarked == OWN else None
        self._known = unmarked

    @property
    def _unmarked(self) -> Unmarked:
        while (unmarked := self._known) is None:
            self.prepare()
        return unmarked

    @property
    def owns_unmarked(self) -> bool:
        return self._unmarked.is_own

    # ---- reads

    def _read_members(self, stored: Stored) -> T:
        if self._known is not OWN:
            if not stored.id or stored.json.find(b'"@projection"') >= 0:
                return self._plain.read(stored)
            self.prepare()
        return super()._read_members(stored)

    def _build_object(self, members: Members, id: str, what: str = "the value") -> T:
        is_unmarked = bool(id) and (len(self.shapes) > 1 or not self._unmarked.is_own) and self._lacks_mark(members)
        if is_unmarked:
            if not self._unmarked.is_readable:
                raise self._refusal(id)
            if mark := self._unmarked.mark:
                members = {CLASS: mark, **members}
        try:
            return super()._build_object(members, id, what)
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
        refusal = DocumentDoesNotFit(f"document '{id}' has no mark, {reason} {self._advice}")
        vars(refusal)["document_id"] = id
        return refusal

    @property
    def _advice(self) -> str:
        return f"the class of the unmarked documents: db.collection({self._title}, {self.name!r}, base=...)."

    def _other_class_name(self, stored: Stored) -> str | None:
        """Raises DocumentDoesNotFit for an unmarked document whose class is unknown."""
        unmarked = self._unmarked
        if unmarked.is_own or not self._lacks_mark(members_of(stored.json)):
            return super()._other_class_name(stored)
        if unmarked == UNKNOWN:
            raise self._refusal(stored.id)
        return None if unmarked.mark in ("", *self.own_names()) else unmarked.mark

    # ---- writes

    def _require_good_aliases(self) -> None:
        self._plain._require_good_aliases()

    def dump(self, value: Any) -> Members:
        members = super().dump(value)
        return members if self._unmarked.is_own or not isinstance(value, self._classes) else self._marked(members)

    def members(self, value: Any) -> Members:
        self.prepare_to_store()
        members = self._plain.members(value)
        return members if self._unmarked.is_own else self._marked(members)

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
