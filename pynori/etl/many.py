"""Runs an ETL script on many documents in one call of the JavaScript engine, even if it calls `load`.

Such a call does not read from the database. Instead it returns the ids that the script tried to load but was not given.
Those documents are then read, and the script runs again on the documents that needed them.

Many documents usually refer to the same few. So the documents that one batch has loaded are passed along with the first
calls of the next batch.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec
from pynori_core.encoding import has_fragile_number

from pynori import limits
from pynori.js.bridge import Load
from pynori.js.engine import RUN, Program, ProgramCall
from pynori.js.many import PlainCalls, parts_of
from pynori.js.scripts import Scripts


class _Answer(msgspec.Struct):
    """The result of one call: a value for each document, and the ids that the script needed but was not given."""

    value: list[msgspec.Raw] = []
    wanted: list[str] = []


_decode = msgspec.json.Decoder(_Answer).decode
# The input of one call: the indexes of its documents in the batch, and the JSON of the documents that the script may
# load, by id.
Part = tuple[list[int], dict[str, str]]


class ManyCalls:
    """Runs one script on successive batches, and remembers which documents the last batch has loaded."""

    def __init__(self, scripts: Scripts, program: Program, arguments: bytes) -> None:
        self._scripts = scripts
        self._program = program
        self._arguments = arguments
        self._plain = PlainCalls(scripts, program, arguments)
        self._recent: list[str] = []  # The ids that the script has loaded lately.
        self._is_proven = False  # True if the latest calls succeeded, so that several may run at once.

    def run(self, documents: Sequence[bytes], load: Load) -> list[bytes]:
        """Return the script's output for each document, as JSON.

        The output is b"" for a document that the caller has to run again in a call of its own.
        """
        if self._plain.is_simple or len(documents) == 1:
            return self._plain.run(documents)
        results = [b""] * len(documents)
        # A document with a number that JavaScript would alter goes through `PlainCalls`, which keeps a table of the
        # exact numbers for each document.
        fragile_indexes = [index for index, document in enumerate(documents) if has_fragile_number(document)]
        for index, result in zip(
            fragile_indexes, self._plain.run([documents[index] for index in fragile_indexes]), strict=True
        ):
            results[index] = result
        other_indexes = (
            sorted(set(range(len(documents))).difference(fragile_indexes)) if fragile_indexes else range(len(documents))
        )
        preloaded = _load_documents(self._recent, load, limits.SCRIPT_MANY_SIZE_BYTES // 4)
        unassigned = iter(other_indexes)
        parts: list[Part] = []
        for texts in parts_of([documents[index] for index in other_indexes]):
            parts.append(([next(unassigned) for _ in texts], preloaded))
        self._recent = []
        while parts:
            # Try an unproven script on a single part, so that an endless loop uses up the time of only one call.
            count = limits.ETL_SCRIPT_CALLS if self._is_proven else 1
            self._is_proven = self._run_parts(parts[:count], documents, load, results)
            parts = parts[count:] if self._is_proven else []
        self._recent = list(dict.fromkeys((*self._recent, *preloaded)))[: limits.ETL_RECENT_LOADS]
        return results

    def _run_parts(self, parts: list[Part], documents: Sequence[bytes], load: Load, results: list[bytes]) -> bool:
        """Run the parts in parallel and fill in `results`. Return False if a call has failed as a whole.

        Documents for which the script needed further documents are run again with those.
        """
        for _ in range(limits.SCRIPT_REPEATS):
            calls = [self._call([documents[index] for index in indexes], preloaded) for indexes, preloaded in parts]
            parts_to_repeat: list[Part] = []
            for (indexes, preloaded), text in zip(
                parts, self._scripts.run_side_by_side(self._program, calls), strict=True
            ):
                result = _decode(text) if isinstance(text, bytes) else _Answer()
                if len(result.value) != len(indexes):
                    return False
                for document_index, value in zip(indexes, map(bytes, result.value), strict=True):
                    results[document_index] = b"" if value == b"null" else value
                if newly_loaded := _load_documents(result.wanted, load, limits.SCRIPT_AHEAD_SIZE_BYTES_MAX):
                    self._recent += list(newly_loaded)[: limits.ETL_RECENT_LOADS]
                    parts_to_repeat.append(
                        ([index for index in indexes if not results[index]], preloaded | newly_loaded)
                    )
            if not parts_to_repeat:
                break
            parts = parts_to_repeat
        return True

    def _call(self, documents: Sequence[bytes], texts: dict[str, str]) -> ProgramCall:
        fields = self._arguments, b",".join(documents), msgspec.json.encode(texts)
        return ProgramCall(RUN, b'{"id":null,"args":%b,"documents":[%b],"texts":%b}' % fields)


def _load_documents(ids: Iterable[str], load: Load, size_bytes: int) -> dict[str, str]:
    """Load documents until `size_bytes` is used up, and return their JSON by id ("null" for a missing one).

    Documents with a number that JavaScript would alter are left out.
    """
    texts = {}
    for id in ids:
        text = load(id) or b"null"
        size_bytes -= len(text)
        if size_bytes < 0:
            break
        if not has_fragile_number(text):
            texts[id] = text.decode()
    return texts
