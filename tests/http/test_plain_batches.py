"""The native reader of batches, and the reader in steps, take only what the table of commands takes, and alike."""

import json
import random
from typing import Any

import msgspec
import pytest

from pynori.documents.database import Database, DatabaseOptions
from pynori.errors import ConcurrencyError
from pynori.http.batch import command_list
from pynori.http.batch.fast_path import plain_batch
from pynori.http.batch.planning import BatchKind, classify, plan_commands
from pynori.runtime.scheduling import gil

DOCUMENTS = [{}, {"n": [1.5, '}"']}, {"@metadata": {"@collection": "Ä", "@id": "x"}}]
EXTRAS = [
    {}, {}, {}, {"ChangeVector": None}, {"ChangeVector": ""}, {"OriginalChangeVector": "A:1"}, {"IdPrefixed": True},
    {"Document": None}, {"Id": 5}, {"Id": "a|"}, {"Document": {"@metadata": {"@expires": "soon"}}},
]  # fmt: skip


def random_body(dice: random.Random) -> bytes:
    commands = []
    for _ in range(dice.randrange(1, 4)):
        kind = dice.randrange(3)
        command = dice.choice([{"Type": "PUT", "Document": DOCUMENTS[kind]}, {"Type": "DELETE"}])
        fields = list((command | {"Id": ["a", 'é"', "b/"][kind]} | dice.choice(EXTRAS)).items())
        commands.append(dict(dice.sample(fields, len(fields))))
    mode = dice.choice([{}, {}, {"TransactionMode": "SingleNode"}, {"TransactionMode": "ClusterWide"}])
    text = json.dumps({"Commands": commands, **mode}, ensure_ascii=dice.random() < 0.5, indent=dice.choice([None, 1]))
    at = dice.randrange(len(text))
    return dice.choice([text, text[:at] + dice.choice(["", *',]}{ "']) + text[at + dice.randrange(2) :]]).encode()


async def outcome(database: Database, written: Any) -> Any:
    try:
        results = await written
    except ConcurrencyError:
        return None, None
    stored = [database.get(each.id) for each in results]
    return results, [(each.kind, each.id, each.etag) for each in results] + [one and one.body for one in stored]


def random_checked_body(dice: random.Random) -> bytes:
    """As the Python client begins the commit of a transaction."""
    ids = dice.sample(["a", "A", 'é"', "x", "y", "z", "}", ""], dice.choice([0, 1, 1, 1, 2]))
    vectors = {id: dice.choice([""] * 20 + [None, 1, "A:1-" + "A" * 22]) for id in ids}
    checks = msgspec.json.encode({"Type": "BatchTrackChanges", "TrackedEntities": vectors})
    return random_body(dice).replace(b"[", b"[%b," % checks, 1)


@pytest.mark.parametrize(("make_body", "count"), [(random_body, 3_000), (random_checked_body, 9_000)])
def test_both_readers_write_and_answer_the_same(run, make_body, count: int) -> None:
    async def main() -> None:
        dice, compared = random.Random(1), 0
        native, general = [await Database.create(None, name, DatabaseOptions()) for name in "ab"]
        for body in (make_body(dice) for _ in range(count)):
            if (plain := plain_batch(body)) is None:
                continue
            parsed = classify(command_list.parse(body))
            assert parsed.kind is BatchKind.ORDINARY
            results, done = await outcome(native, native.submit(plain.batch))
            plan = plan_commands(general, parsed.commands, "/", None)
            written = general.submit(plan.writes)
            assert done == (await outcome(general, written))[1], body
            if results is not None:
                assert plain.respond(results).body == plan.respond(results).body
                compared += 1
        await native.close()
        await general.close()
        assert compared > 300

    run(main())


def test_a_body_in_steps_is_the_whole_body(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command_list, "LOOP_BODY_SIZE_BYTES_MAX", 0)
    monkeypatch.setattr(command_list, "STREAM_CHUNK_SIZE_BYTES", 40)
    monkeypatch.setattr(gil, "GIL_STEP_SIZE_BYTES", 20)  # most documents bypass msgspec
    dice, compared = random.Random(2), 0
    for body in (random_body(dice) for _ in range(5_000)):
        if (found := command_list.decode_in_steps(body)) is not None:
            assert msgspec.json.encode(found) == msgspec.json.encode(command_list.decode_batch(body))
            compared += 1
    assert compared > 2_000
