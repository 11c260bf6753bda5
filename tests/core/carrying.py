"""Extensions for histories of all sorts: random commands, and everything that a store holds of them."""

import hashlib
import random
from contextlib import closing
from typing import Any

from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore

from pynori.documents.attachments import Attachment, delete_attachment, put_attachment
from pynori.documents.contents import Content
from pynori.documents.counters import CounterAction, counter_command, counters_of
from pynori.documents.kinds import ExtensionCommand, Kind, owners_of
from pynori.documents.revisions import force_revision, history
from pynori.documents.series.commands import Entry, SeriesChange
from pynori.documents.series.reads import series_of
from pynori.documents.uploads import Upload

FILES = (b"small", b"larger than a page " * 500)


def attach(id: str, name: str, data: bytes) -> ExtensionCommand:
    content = Content(hashlib.blake2b(data, digest_size=32).digest(), len(data))
    return put_attachment(id, name, "text/plain", Upload(content, data))


def increment(id: str, name: str, delta: int = 1) -> ExtensionCommand:
    return counter_command(id, [(CounterAction.INCREMENT, name, delta)])


def append(id: str, name: str, *times: int) -> ExtensionCommand:
    return SeriesChange(id, name).append([Entry(time, (time / 4,)) for time in times]).command()


def one_of_each(id: str) -> list[ExtensionCommand]:
    """Commands that leave a row of every kind under a document, and a deletion."""
    made = [attach(id, "File", FILES[0]), increment(id, "Likes", 3), increment(id, "gone"), append(id, "Heat", 1, 2, 5)]
    return [*made, counter_command(id, [(CounterAction.DELETE, "gone", 0)]), force_revision(id)]


def any_command(dice: random.Random, id: str) -> ExtensionCommand:
    name, time = dice.choice("xY"), dice.randrange(20)
    return dice.choice((
        attach(id, name, dice.choice(FILES)), delete_attachment(id, name), increment(id, name, time),
        counter_command(id, [(CounterAction.DELETE, name, 0)]), append(id, name, time, time + 1),
        SeriesChange(id, name).delete(time, time + 9).command(), force_revision(id),
    ))  # fmt: skip


def batch_with(*commands: ExtensionCommand) -> Batch:
    batch = Batch()
    for command in commands:
        command.add(batch)
    return batch


def rows_of(store: DocumentStore) -> list[tuple[Any, ...]]:
    """All rows of extensions, byte for byte."""
    with closing(DocumentSnapshot(store)) as snapshot:
        return [
            (row.kind, row.id, row.name.hex(), row.change_vector, row.json.decode() or row.body.hex())
            for kind in Kind
            for row in snapshot.extensions_since(kind, 0, 1 << 30)
        ]


def values_of(snapshot: DocumentSnapshot) -> dict[str, Any]:
    """What users read of extensions, by kind and id; instances that have met agree on it. Closes the snapshot."""
    readers = {
        Kind.REVISION: lambda id: [each.change_vector for each in history(snapshot, id)],
        Kind.ATTACHMENT: lambda id: [
            Attachment.of(row.body, "").detail() for row in snapshot.extensions(Kind.ATTACHMENT, id)
        ],
        Kind.COUNTER: lambda id: {each.name: each.value for each in counters_of(snapshot, id)},
        Kind.SEGMENT: lambda id: {
            series.name: [[*chunk.times, *chunk.columns[0]] for chunk in series.chunks()]
            for series in series_of(snapshot, id)
        },
    }
    with closing(snapshot):
        found = {f"{kind.name} {id}": read(id) for kind, read in readers.items() for id in owners_of(snapshot, kind)}
    return {name: value for name, value in found.items() if value}
