"""Resolves the conflicts of one database in a background task: each as it arises, and all when the rules change.

`conflicts.py` has the rules. A resolution names the versions that it was made from. If the document has other versions
by the time it is written, the database refuses it, and the resolver starts again with those.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import msgspec

from pynori import limits
from pynori.documents.database import Database, Version
from pynori.documents.export.versions import with_metadata
from pynori.documents.revisions import members_of
from pynori.errors import Conflict, JavaScriptError, PynoriError
from pynori.js.bridge import Input, ScriptOutcome, load_nothing
from pynori.js.engine import Program
from pynori.js.scripts import Scripts
from pynori.replication.conflicts import ConflictRules, ordered, script_input, script_of, winner
from pynori.runtime.reporting import log

_TOMBSTONE = b"true"  # the result of a script that asks for the document's deletion


class Resolver:
    """Resolves the conflicts of one database. Belongs to one event loop."""

    def __init__(self, database: Database, scripts: Scripts, rules: ConflictRules) -> None:
        self.rules = rules
        self.resolved = 0
        self.failures: dict[str, str] = {}  # the last error of each collection's script
        self._database = database
        self._scripts = scripts
        self._waiting: dict[str, None] = {}  # ids, in the order in which they came
        self._needs_full_scan = not rules.is_empty
        self._wake = asyncio.Event()
        self._wake.set()
        self._task = asyncio.get_running_loop().create_task(self._run(), name=f"conflicts of {database.name}")

    async def close(self) -> None:
        self._task.cancel()
        await asyncio.wait({self._task})

    def found(self, ids: Sequence[str]) -> None:
        """Queue the ids of documents that have come into conflict. If too many wait, scan all conflicts instead."""
        if self.rules.is_empty:
            return
        if len(self._waiting) + len(ids) > limits.CONFLICTS_WAITING_MAX:
            self._needs_full_scan = True
        else:
            self._waiting.update(dict.fromkeys(ids))
        self._wake.set()

    def follow(self, rules: ConflictRules) -> None:
        """Use these rules from now on, and apply them to the existing conflicts too."""
        if rules != self.rules:
            self.rules = rules
            self.failures.clear()
            self._needs_full_scan = not rules.is_empty
            self._wake.set()

    async def _run(self) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            try:
                await self._work()
            except PynoriError as error:
                # The database closes, or its disk is full. The next look finds the same conflicts.
                log.warn("replication", f"conflicts cannot be resolved now: {error}", db=self._database.name)
                self._needs_full_scan = True
                await asyncio.sleep(limits.REPLICATION_RETRY_MS_MAX / 1_000)
                self._wake.set()

    async def _work(self) -> None:
        """Resolve the queued conflicts, or all of them if a full scan is due."""
        while self._needs_full_scan or self._waiting:
            if self._needs_full_scan:
                self._needs_full_scan = False
                self._waiting.clear()
                after = ""
                while ids := self._database.conflicted(after, limits.CONFLICTS_STEP):
                    for id in ids:
                        await self._resolve(id)
                    after = ids[-1]
            else:
                id = next(iter(self._waiting))
                del self._waiting[id]
                await self._resolve(id)

    async def _resolve(self, id: str) -> None:
        """Resolve one document's conflict if a rule decides it. Start again if its versions change meanwhile."""
        for _ in range(limits.RESOLVE_TRIES_MAX):
            versions = ordered(self._database.conflicts(id))
            if len(versions) < 2:
                return
            outcome = await self._choose_resolution(versions)
            if outcome is None:
                return
            try:
                await self._database.resolve(id, outcome.body, [version.change_vector for version in versions])
            except Conflict:
                continue  # another version has come, or somebody has resolved it
            self.resolved += 1
            return

    async def _choose_resolution(self, versions: Sequence[Version]) -> Merged | None:
        """Return the resolution that the script or else the other rules choose, or None if the conflict stays."""
        script = script_of(self.rules, versions)
        if script is not None:
            collection, source = script
            try:
                merged = await self._merge_by_script(source, versions)
            except JavaScriptError as error:
                self._fail(collection, str(error))
                merged = None
            else:
                self.failures.pop(collection, None)
            if merged is not None:
                return merged
        winning_version = winner(self.rules, versions)
        return None if winning_version is None else Merged(winning_version.json)

    async def _merge_by_script(self, script: str, versions: Sequence[Version]) -> Merged | None:
        undeleted = [version for version in versions if version.json is not None]
        documents = [script_input(version) for version in undeleted]
        merged = merged_by(await self.run_script(script, documents, len(documents) < len(versions)))
        if merged is None or merged.body is None:
            return merged
        return Merged(with_default_collection(merged.body, undeleted[0].collection))

    async def run_script(self, script: str, documents: Sequence[bytes], has_tombstone: bool) -> ScriptOutcome:
        """Call a merge script on documents in JSON, without storing anything. Raises: JavaScriptError."""
        program = Program("resolve", (script,), realm=self._database.id)
        fields = {"docs": b"[%b]" % b",".join(documents), "has_tombstone": b"true" if has_tombstone else b"false"}
        outcome = self._scripts.call_short(program, Input(fields), load_nothing)
        return outcome or await self._scripts.call_in_child(program, Input(fields), load_nothing)

    def _fail(self, collection: str, reason: str) -> None:
        if self.failures.get(collection) != reason:
            log.error("replication", f"the script that merges conflicts of {collection} failed: {reason}",
                      db=self._database.name)  # fmt: skip
        self.failures[collection] = reason


class Merged(msgspec.Struct, frozen=True):
    """The document that ends a conflict."""

    body: bytes | None  # JSON; None: the document is deleted


def with_default_collection(document: bytes, collection: str) -> bytes:
    """Return a script's result in the collection of its versions, unless it names one. Raises JavaScriptError."""
    try:
        metadata = members_of(members_of(document).get("@metadata", b"{}"))
    except msgspec.DecodeError:
        raise JavaScriptError("@metadata of the merged document must be an object") from None
    if bytes(metadata.get("@collection", b"null")) != b"null" or collection in ("", "@empty"):
        return document
    return with_metadata(document, {"@collection": collection})


def merged_by(outcome: ScriptOutcome) -> Merged | None:
    """Return the resolution that a script has returned, or None if it leaves the conflict to the next rule."""
    value = bytes(outcome.value)
    if value == _TOMBSTONE:
        return Merged(None)
    if value in (b"", b"null"):
        return None
    if not value.startswith(b"{"):
        raise JavaScriptError("a script that merges versions must return a document, resolveToTombstone or nothing")
    return Merged(value)
