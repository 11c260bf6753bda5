"""`step.state`. Each entry is a document among the migration's marks, so it is committed and removed as they are.

**Invariant:** the state behaves like a plain dict, or raises. Within a step its values are ordinary objects. They are
encoded once, when the step ends, and whatever would not come back the same is refused then.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, time
from decimal import Decimal
from fractions import Fraction
from hashlib import sha256
from typing import Any, Final, NoReturn

from pynori import limits
from pynori.api.document import body_of
from pynori.api.migrations.freezing import Freezer, containers_in
from pynori.api.migrations.numbers import decimal_of
from pynori.api.migrations.state_values import StateCodec, validate_types
from pynori.api.migrations.workspace import Workspace
from pynori.api.values import decode_with_texts
from pynori.documents.collection_names import MIGRATIONS
from pynori.errors import InvalidArgument
from pynori.runtime.time.builtin import Builtin, builtin_time

_VALUE: Final = "Value"
_MISSING: Final = object()


class Entries:
    """The entries that one step has used."""

    def __init__(self, workspace: Workspace, freezer: Freezer) -> None:
        self.freezer = freezer
        self.values: dict[object, Any] = {}
        self._read: dict[object, tuple[str, str | None]] = {}  # the id and the stored string of each key
        self._workspace = workspace
        self._codec = StateCodec(freezer)

    def load(self, key: object) -> dict[object, Any]:
        """Return the values, which include that of the key if it has one."""
        if key not in self._read:
            validate_types(key)
            id = self._workspace.state_prefix + sha256(_spell_key(key).encode()).hexdigest()
            stored = self._workspace.read(id)
            text = None if stored is None else decode_with_texts(stored.json)[_VALUE]
            if text is not None:
                self.values[key] = self._codec.decode(text)
            self._read[key] = (id, text)
        return self.values

    def save(self) -> None:
        """End the step by adding the changed entries to its workspace. Raises InvalidArgument."""
        for key, (id, stored_text) in self._read.items():
            text = self._codec.encode(self.values[key]) if key in self.values else None
            if text is not None and len(text) > limits.MIGRATION_STATE_VALUE_SIZE_BYTES_MAX:
                raise InvalidArgument(
                    f"step.state[{key!r:.60}] must have at most {limits.MIGRATION_STATE_VALUE_SIZE_BYTES_MAX} bytes, "
                    f"got {len(text)}. Give each item a key of its own, or use step.is_first()."
                )
            if text != stored_text:
                self._workspace.write_mark(id, None if text is None else body_of({_VALUE: text}, MIGRATIONS))
        self.values.clear()
        self.freezer.check_unchanged()


class RehearsedEntries(Entries):
    """The entries of a dry run, whose step goes on after a visit has failed."""

    def __init__(self, workspace: Workspace, freezer: Freezer) -> None:
        super().__init__(workspace, freezer)
        self._before: dict[object, Any] = {}  # the former value of each key that the visit has used
        self._contents: list[tuple[Any, Any]] = []  # each container in those, with a shallow copy

    def load(self, key: object) -> dict[object, Any]:
        values = super().load(key)
        if key not in self._before:
            self._before[key] = values.get(key, _MISSING)
            for part in containers_in(values.get(key)).values():
                if isinstance(part, list | dict | set | deque) and not self.freezer.is_read_only(part):
                    self._contents.append((part, part.copy()))
        return values

    @contextmanager
    def visit(self) -> Iterator[None]:
        """Undo the changes of the block if it raises."""
        try:
            yield
        except Exception:
            self._roll_back()
            raise
        finally:
            self._before.clear()
            self._contents.clear()

    def _roll_back(self) -> None:
        for part, content in reversed(self._contents):
            part.clear()
            refill = part.update if isinstance(part, dict | set) else part.extend
            refill(content)
            self.freezer.forget(part)
        for key, value in self._before.items():
            if value is _MISSING:
                self.values.pop(key, None)
            else:
                self.values[key] = value


class StepState:
    """What a migration remembers between documents. It is used like a dict, but cannot be listed."""

    __iter__ = None

    def __init__(self, load: Callable[[object], dict[object, Any]]) -> None:
        self._load = load

    def __len__(self) -> NoReturn:
        raise TypeError("step.state cannot be listed or counted. Test for a key with `in`.")

    def __contains__(self, key: object) -> bool:
        return key in self._load(key)

    def __getitem__(self, key: object) -> Any:
        return self._load(key)[key]

    def __setitem__(self, key: object, value: object) -> None:
        validate_types(value)
        self._load(key)[key] = value

    def __delitem__(self, key: object) -> None:
        del self._load(key)[key]

    def get(self, key: object, default: Any = None) -> Any:
        """Return the value of a key, or the default."""
        return self._load(key).get(key, default)

    def pop(self, key: object, default: Any = _MISSING) -> Any:
        """Remove a key, and return its value or the default."""
        values = self._load(key)
        return values.pop(key) if default is _MISSING else values.pop(key, default)

    def setdefault(self, key: object, default: object = None) -> Any:
        """Return the value of a key, after storing the default if it has none."""
        if key not in self:
            self[key] = default
        return self[key]


def _spell_key(key: Any) -> str:
    """Return a string that is the same exactly for keys that are equal in Python."""
    if isinstance(key, tuple):
        return "(" + ",".join(map(_spell_key, key)) + ")"
    if isinstance(key, frozenset):
        return "{" + ",".join(sorted(map(_spell_key, key))) + "}"
    if isinstance(key, int | float | Decimal | Fraction):
        return str(Fraction(key))
    if isinstance(key, datetime):
        return (key if key.tzinfo is None else key.astimezone(UTC)).isoformat()
    if isinstance(key, Builtin.DATE):
        return ascii(builtin_time(key))
    if isinstance(key, time) and key.tzinfo is not None:
        raise InvalidArgument(f"a time in a key of step.state must have no zone, got {key}")
    return key.isoformat() if isinstance(key, time) else ascii(key)


def note_seen(workspace: Workspace, value: object) -> bool:
    """Record a value of `step.is_first`, and return whether it is new."""
    spelling = _spell(decode_with_texts(body_of({_VALUE: value}, MIGRATIONS))[_VALUE])
    id = f"{workspace.state_prefix}seen/{sha256(spelling.encode()).hexdigest()}"
    if workspace.read(id) is not None:
        return False
    workspace.write_mark(id, body_of({_VALUE: True}, MIGRATIONS))
    return True


def _spell(value: Any) -> str:
    """Return a string that is the same exactly for equal JSON values."""
    if isinstance(value, dict):
        return "{" + ",".join(f"{name!a}:{_spell(value[name])}" for name in sorted(value)) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(_spell, value)) + "]"
    if isinstance(value, int | float | Decimal) and not isinstance(value, bool):
        digits, exponent = f"{decimal_of(value) or Decimal(0):e}".split("e")
        return f"{digits.rstrip('0').rstrip('.') if '.' in digits else digits}e{exponent}"
    return ascii(value)
