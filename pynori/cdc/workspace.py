"""Holds the documents that one commit changes, as Python values, and runs the mapping's scripts on them.

A document is read once into a `Draft`, changed there by any number of rows, and finally written by `Workspace.batch`.
The application may write to the same documents meanwhile, so each write expects the change vector that was read.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial

import msgspec
from pynori_core.base import ConflictError
from pynori_core.documents import Batch, DocumentSnapshot, guid

from pynori import limits
from pynori.cdc.holdings import Content, Holdings
from pynori.cdc.mapping import Body, RowFailed, ScriptFailed, decode, encode
from pynori.documents.attachments import delete_attachment
from pynori.documents.kinds import ExtensionCommand, Flag
from pynori.documents.patch import PatchScript, patch_realm
from pynori.documents.script_extensions import ordered
from pynori.documents.view import can_be_stored, key
from pynori.errors import BadRequest, DocumentConflict, JavaScriptError, with_our_errors
from pynori.js.bridge import QUESTION, NewIds, ScriptOutcome, call_all, document_input
from pynori.text.filters import lower


@dataclass(slots=True)
class Draft:
    """A document as the commit is going to leave it. Its `body` is None if it does not exist."""

    id: str
    body: Body | None
    change_vector: str | None  # as it was read. "": there was none. None: it is in conflict
    stored_attachments: dict[str, str] = field(default_factory=dict)  # names, by their lower case
    attachments: dict[str, Content | None] = field(default_factory=dict)  # to be written; None: deleted
    is_changed: bool = False
    deleted: Body | None = None  # the body that the document had when it was last deleted

    def delete(self) -> None:
        self.deleted = self.body or self.deleted
        self.body = None
        self.is_changed = True
        self.stored_attachments = {}
        self.attachments = {}

    def attachment_names(self, prefix: str) -> list[str]:
        """Return the names with this prefix among the attachments that the document is going to have."""
        names = dict.fromkeys([*self.stored_attachments.values(), *self.attachments])
        return [name for name in names if name.startswith(prefix) and self.attachments.get(name, True)]


class Workspace:
    """Caches documents as drafts and builds the batch that writes them.

    Its methods block. After RowFailed it is in an unknown state.
    """

    def __init__(self, holdings: Holdings, *, is_test: bool = False) -> None:
        """Create an empty workspace. is_test: keep the output of scripts, and ignore their other writes."""
        self.database = holdings.database
        self._holdings = holdings
        self.size_bytes = 0  # of what it has read
        self.output: list[str] = []
        self._is_test = is_test
        self._drafts: dict[bytes, Draft] = {}
        # The commands of scripts on extensions, such as counters and time series.
        self._extension_commands: list[ExtensionCommand] = []
        self._last_number = 0  # the last number that a script gave to an id such as `users/`

    def get(self, id: str) -> Draft:
        """Return the draft of a document. Of a conflict, it holds the latest version that is not a deletion."""
        try:
            id_key = key(id)
            if (draft := self._drafts.get(id_key)) is None:
                draft = self._drafts[id_key] = self._read(id)
        except BadRequest as error:
            raise RowFailed(str(error)) from None
        return draft

    def content(self, draft: Draft, name: str) -> Content | None:
        """Return the content of a draft's attachment, whether new or stored, or None if it has no such attachment."""
        if name in draft.attachments:
            return draft.attachments[name]
        content = self._holdings.attachment(draft.id, name)
        self.size_bytes += 0 if content is None else len(content[0])
        return content

    def patch(self, draft: Draft, source: str, row: bytes, old: bytes) -> None:
        """Run a script on a draft, and apply its other writes. row, old: the JSON of `$row` and `$old`."""
        outcome = self._call(draft, PatchScript(source, b'{"row":%b,"old":%b}' % (row, old)))
        if self._is_test:
            self.output += outcome.output
        draft.body = decode(outcome.document)
        draft.is_changed = True
        if self._is_test:
            return
        for write in outcome.writes:
            self.size_bytes += len(write.body)
            if write.kind not in ("put", "del"):
                self._extension_commands.append(ordered(write))
                continue
            if not can_be_stored(write.id):
                raise ScriptFailed(f"the script cannot write a document with the id '{write.id}'")
            other = self.get(write.id)
            if write.expected_change_vector not in (None, other.change_vector):
                raise ScriptFailed(f"the script expects another change vector of '{write.id}'")
            if write.kind == "del":
                other.delete()
            else:
                other.body = decode(write.body)
                other.is_changed = True

    @with_our_errors
    def batch(self, *, leaves_tombstones: bool) -> Batch:
        """Return a batch with all changes except the new attachments, which `uploads` gives.

        leaves_tombstones: leave one also for a document that was never stored here, since another instance may have it.
        """
        batch = Batch()
        for draft in self._drafts.values():
            if not draft.is_changed:
                continue
            # "" means that the document is not stored. None means that the write checks nothing.
            expected = draft.change_vector
            if draft.deleted is not None and expected == "" and draft.body is None and leaves_tombstones:
                # Put the document first, so that the deletion below leaves a tombstone.
                batch.flags = Flag.INTERIM  # nobody sees this version, so it needs no revision and no validation
                batch.put(draft.id, encode(draft.deleted), "")
                batch.flags = 0
                expected = None
            if (draft.deleted is not None or draft.body is None) and expected != "":
                batch.delete(draft.id, expected)
                expected = None
            if draft.body is not None:
                batch.put(draft.id, encode(draft.body), expected)
            for name, content in draft.attachments.items():
                if content is None and lower(name) in draft.stored_attachments:
                    delete_attachment(draft.id, name).add(batch)
        for command in self._extension_commands:
            # Commands on a document that ends up deleted are dropped.
            if self.get(command.id).deleted is None or self.get(command.id).body is not None:
                command.add(batch)
        return batch

    def uploads(self) -> Iterator[tuple[str, str, Content]]:
        """Yield the document id, the name and the content of each attachment to store."""
        for draft in self._drafts.values():
            yield from ((draft.id, name, content) for name, content in draft.attachments.items() if content)

    def _read(self, id: str) -> Draft:
        """Read a document into a new draft. One that is in conflict counts as changed, so that it is written."""
        try:
            stored = self._holdings.get(id)
        except DocumentConflict:
            versions = self._holdings.conflicts(id)
            json = max(versions, key=lambda version: version.last_modified).json if versions else None
            draft = Draft(id, decode(json) if json else None, change_vector=None, is_changed=True)
        else:
            if stored is None:
                return Draft(id, body=None, change_vector="")
            json = stored.json
            draft = Draft(stored.id, decode(json), stored.change_vector)
        self.size_bytes += len(json or b"")
        if draft.body is not None:
            draft.id = draft.body["@metadata"].get("@id", draft.id)
            names = (attachment["Name"] for attachment in draft.body["@metadata"].get("@attachments", ()))
            draft.stored_attachments = {lower(name): name for name in names}
        return draft

    def _call(self, draft: Draft, script: PatchScript) -> ScriptOutcome:
        """Run a script on a draft, and run it again with other numbers if an id that it generates is taken."""
        database = self.database
        program = script.program(patch_realm(database.id))
        document = encode(draft.body)
        for attempt in range(limits.IDENTITY_TRIES_MAX):
            # Skip twice as far after each attempt that met a taken id.
            number = max(database.last_etag, self._last_number) + 2**attempt
            new_ids = NewIds(number, database.node_tag, guid(), database.id_separator)
            script_input = document_input(document, draft.id, script.arguments, new_ids=new_ids)
            try:
                with closing(database.wide_snapshot()) as snapshot:
                    load = partial(self._load, snapshot)
                    (outcome,) = call_all(database.scripts, program, [script_input], load, database.value_of)
            except (JavaScriptError, msgspec.DecodeError) as error:
                raise ScriptFailed(f"the script failed: {error}") from None
            if isinstance(outcome, JavaScriptError):
                raise ScriptFailed(f"the script failed: {outcome}")
            self._last_number = number + len(outcome.made) - 1
            if all(self.get(id).body is None for id in outcome.made):
                return outcome
        raise ScriptFailed("the ids that the script generates are taken")

    @with_our_errors
    def _load(self, snapshot: DocumentSnapshot, name: str) -> bytes | None:
        """Answer a script's request for a document or its extensions. A draft wins over the stored document."""
        if name.startswith(QUESTION):
            return self._holdings.answer(snapshot, name)
        with suppress(BadRequest):  # no document has such an id
            if (draft := self._drafts.get(key(name))) is not None:
                return None if draft.body is None else encode(draft.body)
            try:
                stored = snapshot.get(name, conflict_raises=True)
            except ConflictError:
                body = self._read(name).body
                return None if body is None else encode(body)
            return None if stored is None else stored.json
        return None
