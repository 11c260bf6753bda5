"""The keyword arguments of `pynori.open`, and their validation.

Every keyword is allowed for every kind of address, even where it has no effect. A program can then move from a folder
to a server by changing only the address.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Literal, TypedDict, get_args

import msgspec

from pynori import limits
from pynori.errors import InvalidArgument

if TYPE_CHECKING:
    from pynori.security.keys import Key
    from pynori.vectors.embedder import Embed

ReadBalance = Literal["none", "round_robin", "fastest"]
Consistency = Literal["any", "strong"]
CacheMode = Literal["none", "checked", "aggressive"]


class Keywords(TypedDict, total=False):
    """The fields of `Options`, for type checkers."""

    create: bool
    timeout: float
    allow_stale: bool
    allow_partial: bool
    scan_first: bool
    embed: Embed | None
    join: bool
    read_only: bool
    read_balance: ReadBalance
    cache: CacheMode
    wait_for_replicas: int | Literal["majority"]
    cluster_wide: bool
    consistency: Consistency
    topology_cache: bool | str | os.PathLike[str]
    certificate: str | os.PathLike[str] | None
    certificate_key: str | os.PathLike[str] | None
    certificate_password: str | None
    authority: str | os.PathLike[str] | None
    token: str | None
    key: Key | bytes | str | None


class _Secret(str):
    """A string that no traceback or debugger shows."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "'***'"


class Options(msgspec.Struct, frozen=True, kw_only=True):
    """How a database is opened."""

    create: bool = True  # make the database where there is none
    # The seconds of each wait: for an index, for the process that has a folder open, or for a node.
    timeout: float = limits.CLIENT_TIMEOUT_MS / 1_000
    allow_stale: bool = False  # queries do not wait for their index
    allow_partial: bool = False  # reads leave out documents in conflict, and those that a static index lacks
    scan_first: bool = True  # only a query that recurs gets an automatic index
    embed: Embed | None = None  # turns texts into vectors in the process that holds the files
    join: bool = True  # share a folder with other processes
    read_only: bool = False  # refuse all writes, and change no file of a folder
    read_balance: ReadBalance = "none"  # unless the server's client configuration says otherwise
    cache: CacheMode = "checked"  # How a server's responses are cached.
    wait_for_replicas: int | Literal["majority"] = 0  # other instances that have a write before it returns
    cluster_wide: bool = False  # another name for consistency="strong"
    consistency: Consistency = "any"  # "strong" creates a strong database, and refuses replicas that are not
    # The folder in which the addresses of nodes are cached. True means the user's cache folder, and False no cache.
    topology_cache: bool | str | os.PathLike[str] = True
    certificate: str | os.PathLike[str] | None = None  # the client's file for an https address, PEM or PFX
    certificate_key: str | os.PathLike[str] | None = None  # when that file does not hold the key
    certificate_password: str | None = None
    authority: str | os.PathLike[str] | None = None  # the server's issuer; None: those that the system trusts
    token: str | None = None  # an API token for an https address, in the place of a certificate
    key: Key | bytes | str | None = None  # encrypts the database: 32 bytes, or their base64

    def __post_init__(self) -> None:
        # Convert it to a Key, which validates it and keeps it out of any repr.
        msgspec.structs.force_setattr(self, "key", self.database_key)
        if self.token is not None:
            if not isinstance(self.token, str):
                raise InvalidArgument(f"token must be a string, got {type(self.token).__name__}")
            msgspec.structs.force_setattr(self, "token", _Secret(self.token))
        seconds_max = limits.QUERY_WAIT_MS_MAX / 1_000
        if not isinstance(self.timeout, int | float) or not 0 < self.timeout <= seconds_max:
            raise InvalidArgument(f"timeout must be above 0 and at most {seconds_max:g} seconds, got {self.timeout!r}")
        if self.embed is not None and not callable(self.embed):
            raise InvalidArgument(f"embed must be a function from strings to vectors, got {self.embed!r:.60}")
        replicas = self.wait_for_replicas
        if replicas != "majority" and not (type(replicas) is int and replicas >= 0):
            raise InvalidArgument(f"wait_for_replicas must be a number of replicas or 'majority', got {replicas!r:.60}")
        for name, choices in (("read_balance", ReadBalance), ("cache", CacheMode), ("consistency", Consistency)):
            allowed = get_args(choices)
            if getattr(self, name) not in allowed:
                raise InvalidArgument(f"{name} must be one of {', '.join(allowed)}, got {getattr(self, name)!r}")
        if self.cluster_wide:
            msgspec.structs.force_setattr(self, "consistency", "strong")

    @property
    def database_key(self) -> Key | None:
        if self.key is None:
            return None
        from pynori.security.keys import Key

        return self.key if isinstance(self.key, Key) else Key(self.key, "key")

    @property
    def timeout_ms(self) -> int:
        return max(1, round(self.timeout * 1_000))
