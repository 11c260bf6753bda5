"""The map from a class to its collection, for the calls that take a class alone, such as those of a session."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from pynori.api.inline import require_thread
from pynori.api.models import Model, model_of
from pynori.api.names import folded
from pynori.documents.collection_names import plural
from pynori.documents.numbers import id_prefix
from pynori.errors import InvalidArgument
from pynori.runtime.threadsafe.locking import Locked


class Homes(Locked):
    """The collections that one handle has opened for each class. A redefined class keeps those of its name.

    `has_documents` asks the database about a collection.
    """

    def __init__(self, has_documents: Callable[[str], bool] | None = None) -> None:
        super().__init__()
        self._has_documents = has_documents
        self._names: dict[tuple[str, str], dict[str, str]] = {}  # by `_key_of`, and then by the folded name
        self._redirected: set[tuple[str, str]] = set()  # the classes whose default collection was found unused

    def __reduce__(self) -> tuple[Any, ...]:
        """A copy needs no database."""
        with self._lock:
            return Homes, (), {"_names": dict(self._names)}

    def note(self, model: Model[Any], name: str) -> None:
        """Record that the program has opened a collection with a class, and so with its `companions`."""
        if not model.shapes:
            return
        companions = ((kind.__module__, plural(kind.__name__)) for kind in model.companions)
        with self._lock:
            for key in (_key_of(model), *companions):
                self._names[key] = {folded(name): name} | self._names.get(key, {})

    def name_of(self, kind: Any) -> str | None:
        """Return the collection of a class, or None for its default one. Raises InvalidArgument if it has several."""
        model = model_of(kind)
        if (default := model.collection) is None:
            return None
        opened = self._names.get(_key_of(model))
        # A class that has led to another collection does not return to its default one in silence.
        if not opened or (folded(default) in opened and _key_of(model) not in self._redirected):
            return None
        names = sorted(name for key, name in opened.items() if key != folded(default))
        if len(opened) == 1 and self._is_unused(_key_of(model)):
            return names[0]
        raise InvalidArgument(
            f"the class {' | '.join(shape.of.__name__ for shape in model.shapes)} may mean the collection "
            f"{' or '.join(map(repr, (*names, default)))}. Pass the result of db.collection() in place of the class, "
            f"or open the class without a name at the start to choose {default!r}."
        )

    def prefix_of(self, kind: Any) -> str:
        """Return the prefix of the ids in the collection of a class, such as `products/`."""
        name = self.name_of(kind) or model_of(kind).collection
        return "" if name is None else id_prefix(name)

    def _is_unused(self, key: tuple[str, str]) -> bool:
        """A program may open only an archive by name, and fill the default collection through sessions."""
        if key not in self._redirected:
            require_thread()
            if self._has_documents is not None and self._has_documents(key[1]):
                return False
            with self._lock:
                self._redirected.add(key)
        return True


def _key_of(model: Model[Any]) -> tuple[str, str]:
    return min(shape.of.__module__ for shape in model.shapes), model.collection or ""


NO_HOMES = Homes()
