"""A cache backend and a session backend for Django. docs/web.md has the settings."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import os
import pickle
import threading
from typing import Any

from django.conf import settings
from django.contrib.sessions.backends.base import CreateError, SessionBase, UpdateError
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache
from django.core.exceptions import ImproperlyConfigured

import pynori
from pynori.api.document import set_ttl
from pynori.errors import AlreadyExists, DocumentDoesNotExist, InvalidArgument

_opened: dict[str, pynori.Database] = {}  # Django makes a backend for each thread or request
_opening = threading.Lock()


def _collection(
    location: str | os.PathLike[str], name: str, options: dict[str, Any]
) -> pynori.Collection[pynori.Document]:
    with _opening:
        if (address := os.fspath(location)) not in _opened:
            _opened[address] = pynori.open(address, **options)
    return _opened[address].collection(name)


def _id_in(collection: pynori.Collection[Any], key: str) -> str:
    """Ids are case-insensitive and short, and keys are not. A hash also keeps session keys out of the database."""
    return collection.documents.prefix + hashlib.sha256(key.encode(errors="surrogatepass")).hexdigest()


class Cache(BaseCache):  # type: ignore[misc]
    """`LOCATION` is the address of the database. `OPTIONS` may have `collection`, and those of `pynori.open`."""

    def __init__(self, location: str, params: dict[str, Any]) -> None:
        super().__init__(params)
        if not location:
            raise ImproperlyConfigured("the cache needs a LOCATION: a folder, mem:// or the URL of a database")
        options = {name: each for name, each in params.get("OPTIONS", {}).items() if not name.isupper()}
        self._entries = _collection(location, options.pop("collection", "Cache"), options)

    def _id(self, key: str, version: int | None) -> str:
        return _id_in(self._entries, self.make_and_validate_key(key, version))

    def _ttl(self, timeout: Any) -> float | None:
        seconds: float | None = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return seconds

    def get(self, key: str, default: Any = None, version: int | None = None) -> Any:
        entry = self._entries.get(self._id(key, version))
        return default if entry is None else _value_of(entry)

    def get_many(self, keys: Any, version: int | None = None) -> dict[str, Any]:
        keys = list(keys)
        entries = self._entries.get_many([self._id(key, version) for key in keys])
        return {key: _value_of(entry) for key, entry in zip(keys, entries, strict=True) if entry is not None}

    def has_key(self, key: str, version: int | None = None) -> bool:
        return self._id(key, version) in self._entries

    def set(self, key: str, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        ttl = self._ttl(timeout)
        if isinstance(ttl, int | float) and ttl <= 0:
            self._entries.delete(self._id(key, version))
        else:
            self._entries.put(_entry_of(value), id=self._id(key, version), ttl=ttl)

    def add(self, key: str, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        try:
            self._entries.insert(_entry_of(value), id=self._id(key, version), ttl=self._ttl(timeout))
        except AlreadyExists:
            return False
        return True

    def touch(self, key: str, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        try:
            self._entries.update(self._id(key, version), lambda entry: set_ttl(entry.metadata, self._ttl(timeout)))
        except DocumentDoesNotExist:
            return False
        return True

    def incr(self, key: str, delta: int = 1, version: int | None = None) -> Any:
        id = self._id(key, version)
        try:
            with contextlib.suppress(InvalidArgument):  # it is pickled
                return self._entries.increment(id, value=delta)["value"]
            return _value_of(self._entries.update(id, lambda entry: _entry_of(_value_of(entry) + delta)))
        except DocumentDoesNotExist:
            raise ValueError(f"Key '{key}' not found") from None

    async def aincr(self, key: str, delta: int = 1, version: int | None = None) -> Any:
        """The inherited method reads and writes in two steps."""
        from asgiref.sync import sync_to_async

        return await sync_to_async(self.incr)(key, delta, version)

    def delete(self, key: str, version: int | None = None) -> bool:
        return self._entries.delete(self._id(key, version))

    def clear(self) -> None:
        self._entries.where().delete()


def _entry_of(value: Any) -> dict[str, Any]:
    """An integer stays one, so that the database can increment it."""
    return {"value": value if type(value) is int and abs(value) < 2**63 else pickle.dumps(value)}


def _value_of(entry: pynori.Document) -> Any:
    return pickle.loads(base64.b64decode(entry["value"])) if isinstance(entry["value"], str) else entry["value"]


class SessionStore(SessionBase):  # type: ignore[misc]
    """`PYNORI_SESSIONS` is the address of the database, and `PYNORI_SESSIONS_OPTIONS` has those of `pynori.open`."""

    _session_key: str | None

    def __init__(self, session_key: str | None = None) -> None:
        super().__init__(session_key)
        if not (location := getattr(settings, "PYNORI_SESSIONS", None)):
            raise ImproperlyConfigured("PYNORI_SESSIONS must be a folder, mem:// or the URL of a database")
        self._sessions = _collection(location, "Sessions", getattr(settings, "PYNORI_SESSIONS_OPTIONS", {}))

    def load(self) -> Any:
        stored = self._sessions.get(_id_in(self._sessions, self.session_key or ""))
        if stored is None:
            self._session_key = None
        return {} if stored is None else self.decode(stored["data"])

    def exists(self, session_key: str | None) -> bool:
        return session_key is not None and _id_in(self._sessions, session_key) in self._sessions

    def create(self) -> None:
        self._session_key = self._get_new_session_key()
        self.save(must_create=True)
        self.modified = True

    def save(self, must_create: bool = False) -> None:
        """A session that was deleted meanwhile, as by a logout, does not come back."""
        data = self.encode(self._get_session(no_load=must_create))
        if self.session_key is None:
            return self.create()
        id, age = _id_in(self._sessions, self.session_key), self.get_expiry_age()

        def change(stored: pynori.Document) -> None:
            stored["data"] = data
            set_ttl(stored.metadata, age)

        try:
            if must_create:
                self._sessions.insert({"data": data}, id=id, ttl=age)
            else:
                self._sessions.update(id, change)
        except AlreadyExists:
            raise CreateError from None
        except DocumentDoesNotExist:
            raise UpdateError from None
        return None

    def delete(self, session_key: str | None = None) -> None:
        if (key := session_key or self.session_key) is not None:
            self._sessions.delete(_id_in(self._sessions, key))

    @classmethod
    def clear_expired(cls) -> None:
        """The database deletes them by itself."""
