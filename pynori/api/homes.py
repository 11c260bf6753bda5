"""The map from a class to its collection, for the calls that take a class alone, such as those of a session."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from pynori.api.inline import require_thread
from pynori.api.models import Model, model_of
from pynori.api.names import folded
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
        self._unused_defaults: set[str] = set()

    def __reduce__(self) -> tuple[Any, ...]:
        """A copy needs no database."""
        with self._lock:
            return Homes, (), {"_names": dict(self._names)}

    def note(self, model: Model[Any], name: str) -> None:
        """Record that the program has opened a collection with a class."""
        if model.shapes:
            with self._lock:
                self._names[_key_of(model)] = {folded(name): name} | self._names.get(_key_of(model), {})

    def name_of(self, kind: Any) -> str | None:
        """Return the collection of a class, or None for its default one. Raises InvalidArgument if it has several."""
        model = model_of(kind)
        if (default := model.collection) is None:
            return None
        opened = self._names.get(_key_of(model))
        if not opened or folded(default) in opened:
            return None
        names = sorted(opened.values())
        if len(names) == 1 and self._is_unused(default):
            return names[0]
        raise InvalidArgument(
            f"the class {' | '.join(shape.of.__name__ for shape in model.shapes)} may mean the collection "
            f"{' or '.join(map(repr, (*names, default)))}. Pass the result of db.collection() in place of the class, "
            f"or open the class without a name to choose {default!r}."
        )

    def prefix_of(self, kind: Any) -> str:
        """Return the prefix of the ids in the collection of a class, such as `products/`."""
        name = self.name_of(kind) or model_of(kind).collection
        return "" if name is None else id_prefix(name)

    def _is_unused(self, default: str) -> bool:
        """A program may open only an archive by name, and fill the default collection through sessions."""
        if default not in self._unused_defaults:
            require_thread()
            if self._has_documents is not None and self._has_documents(default):
                return False
            with self._lock:
                self._unused_defaults.add(default)
        return True


def _key_of(model: Model[Any]) -> tuple[str, str]:
    return min(shape.of.__module__ for shape in model.shapes), model.collection or ""


NO_HOMES = Homes()
