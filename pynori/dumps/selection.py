"""Selects the documents that an import or export of a dump includes, and applies its transform script to them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

import msgspec

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.export.versions import with_metadata
from pynori.documents.time_rules import ticks_of_due_date
from pynori.dumps.elements import Metadata, metadata_of
from pynori.dumps.options import DumpOptions
from pynori.errors import JavaScriptError
from pynori.js.bridge import ScriptOutcome, document_input
from pynori.js.engine import Program
from pynori.js.many import PlainCalls
from pynori.runtime.time.clock import Clock, wire_ticks

_SKIP = re.compile(r"(Error: )?skip( \(line .*)?", re.IGNORECASE)


class Selection:
    """Filters and transforms the documents of one dump. A script that does not compile raises JavaScriptError."""

    def __init__(self, database: Database, options: DumpOptions, clock: Clock) -> None:
        self._options = options
        self._now_ticks = wire_ticks(clock.now())
        self._scripts = database.scripts
        self._program = Program("patch", (options.script,), (), database.id)
        if options.script:
            self._scripts.define(self._program)
            self._plain_calls = PlainCalls(self._scripts, self._program, b"{}")

    def takes(self, metadata: Metadata) -> bool:
        """Return whether the options include a document, given that it may be expired, artificial or archived."""
        options = self._options
        if not options.include_expired and isinstance(metadata.expires, str):
            ticks = ticks_of_due_date(metadata.expires)
            if ticks is not None and ticks <= self._now_ticks:
                return False
        return (options.include_artificial or not metadata.has_flag("Artificial")) and (
            options.include_archived or not metadata.has_flag("Archived")
        )

    def transformed(self, documents: Sequence[tuple[Metadata, bytes]]) -> Iterator[tuple[Metadata, bytes | None]]:
        """Yield each document as the script leaves it, or None for it if the script throws 'skip'.

        Raises JavaScriptError if the script fails.
        """
        if not self._options.script:
            yield from documents
            return
        for start in range(0, len(documents), limits.DUMP_STEP_ITEMS):
            chunk = documents[start : start + limits.DUMP_STEP_ITEMS]
            fast_results = self._plain_calls.run([json.replace(b"\n", b" ") for _, json in chunk])
            remaining = [
                document_input(json, metadata.id)
                for (metadata, json), new_json in zip(chunk, fast_results, strict=True)
                if not new_json
            ]
            outcomes = iter(self._scripts.call_long(self._program, remaining, _refuse_load) if remaining else ())
            for (metadata, _), new_json in zip(chunk, fast_results, strict=True):
                json = new_json or _document_of(metadata.id, next(outcomes))
                yield metadata, json and _with_identity(json, metadata)

    def transform_version(self, id: str, json: bytes) -> bytes | None:
        """Return a revision or a version in conflict as the options want it, or None if the script throws 'skip'."""
        if not (self._options.script and self._options.transforms_versions):
            return json
        metadata = metadata_of(json)
        if metadata.has_flag("DeleteRevision"):  # It has no content.
            return json
        metadata.id = id
        [(_, transformed)] = self.transformed([(metadata, json)])
        return transformed


def _refuse_load(id: str) -> bytes | None:
    raise JavaScriptError("a transform script sees only its own document, and cannot load anything")


def _document_of(id: str, outcome: ScriptOutcome | JavaScriptError) -> bytes | None:
    if isinstance(outcome, JavaScriptError):
        if _SKIP.fullmatch(str(outcome)):
            return None
        raise JavaScriptError(f"the transform script failed on '{id}': {outcome}")
    if outcome.writes:
        raise JavaScriptError("a transform script changes only its own document, and cannot write anything else")
    return bytes(outcome.document)


def _with_identity(json: bytes, metadata: Metadata) -> bytes:
    """Restore the metadata that the server owns, which a script must not change."""
    owned = {
        "@id": metadata.id,
        "@change-vector": metadata.change_vector,
        "@last-modified": metadata.last_modified,
        "@flags": metadata.flags,
        "@attachments": metadata.attachments,
    }
    try:
        return with_metadata(json, owned)
    except msgspec.DecodeError as error:
        raise JavaScriptError(
            f"the transform script produced an invalid document for '{metadata.id}': {error}"
        ) from None
