"""A script in the server's process gets the documents that it loads at once, and so runs only once."""

import asyncio
import json
import time
from contextlib import closing

import pytest

from pynori import limits
from pynori.errors import JavaScriptError
from pynori.js.bridge import call_all, document_input
from pynori.js.engine import Program
from pynori.js.many import PlainCalls
from pynori.js.scripts import Scripts, ScriptWouldBlock

DOCUMENTS = {
    "a": b'{"next":"b","price":1.50}',
    "b": b'{"next":"c"}',
    "c": b"{}",
    "smaller": b'{"id":9007199254740992}',
    "greater": b'{"id":9007199254740993}',
    "large": b'{"text":"%b"}' % (b"x" * limits.SCRIPT_SHORT_INPUT_SIZE_MAX),
}


@pytest.fixture(scope="module")
def scripts():
    with closing(Scripts(server_time_ms=1_000)) as made:
        yield made


def on_loop(call):
    async def run():
        return call()

    return asyncio.run(run())


def patch_on_loop(scripts, script, load=DOCUMENTS.get):
    outcome = on_loop(lambda: scripts.call_short(Program("patch", (script,)), document_input(b"{}", "x"), load))
    return None if outcome is None else bytes(outcome.document)


def test_a_script_never_sees_null_for_a_document_that_exists(scripts):
    loaded = []
    script = "let d = load('a') ?? load('never'); this.first = d; while (d.next) d = load(d.next); load('a')"
    assert patch_on_loop(scripts, script, lambda id: loaded.append(id) or DOCUMENTS.get(id)) == (
        b'{"first":{"next":"b","price":1.50}}'
    )
    assert loaded == ["a", "b", "c"]


def test_long_numbers_of_loaded_documents_keep_their_order_and_digits(scripts):
    script = "const a = load('greater'), b = load('smaller'); this.is_greater = a.id > b.id; this.id = a.id"
    assert patch_on_loop(scripts, script) == b'{"is_greater":true,"id":9007199254740993}'


def test_a_large_document_is_left_to_a_child(scripts):
    script = "this.size = load('large').text.length"
    assert patch_on_loop(scripts, script) is None
    (outcome,) = call_all(scripts, Program("patch", (script,)), [document_input(b"{}", "x")], DOCUMENTS.get)
    assert json.loads(bytes(outcome.document)) == {"size": limits.SCRIPT_SHORT_INPUT_SIZE_MAX}


def test_many_calls_do_not_load_all_their_large_documents_on_the_event_loop(scripts):
    large = b'{"text":"%b"}' % (b"x" * (limits.SCRIPT_PART_SIZE_BYTES // 4))
    loaded = []
    program = Program("patch", ("this.size = load(id(this))?.text.length",))
    inputs = [document_input(b"{}", f"large/{number}") for number in range(limits.SCRIPT_SHORT_CALLS_MAX)]
    with pytest.raises(ScriptWouldBlock):
        on_loop(lambda: call_all(scripts, program, inputs, lambda id: loaded.append(id) or large))
    assert len(loaded) == 4


def test_an_error_of_loading_reaches_the_caller_and_spares_the_next_call(scripts):
    def fail(id):
        raise LookupError(id)

    with pytest.raises(LookupError, match="a"):
        patch_on_loop(scripts, "this.next = load('a').next", fail)
    assert patch_on_loop(scripts, "this.next = load('a').next") == b'{"next":"b"}'


def test_waiting_for_a_document_is_not_time_of_the_script():
    with closing(Scripts(server_time_ms=100)) as scripts:
        script = "load('a'); for (this.n = 0; this.n < 100; this.n++) {}"
        assert patch_on_loop(scripts, script, lambda id: time.sleep(0.15)) == b'{"n":100}'


@pytest.mark.parametrize(
    ("expression", "plain_count"),
    [
        ("(load(o.ref).seen = (load(o.ref).seen ?? 0) + 1) && [load(o.ref), other, $factor]", 3),
        ("o.ref === 'b' ? load('greater') : load(o.ref)", 1),
        ("o.ref === 'b' ? load('large').text.length : 0", 1),
        ("o.ref === 'b' ? include('a') : 0", 1),
        ("o.ref === 'b' ? o.ref() : 0", 1),
    ],
)
def test_calls_that_run_together_give_what_they_give_alone(scripts, expression, plain_count):
    program = Program("project", (expression,), ("o", "other"))
    arguments = b'{"factor":2.0}'
    documents = [b'{"ref":"%b","@metadata":{"@id":"x"}}' % id for id in (b"a", b"b", b"a")]
    lines = [b'[%b,{"n":1.0}]' % document for document in documents]
    together = on_loop(lambda: PlainCalls(scripts, program, arguments, DOCUMENTS.get).run_in_engine(lines))
    inputs = [document_input(document, "x", arguments, [b'{"n":1.0}']) for document in documents]
    alone = call_all(scripts, program, inputs, DOCUMENTS.get)
    assert not any(isinstance(outcome, JavaScriptError) for outcome in alone[:plain_count])
    assert together == [bytes(outcome.value) for outcome in alone[:plain_count]] + [b""] * (3 - plain_count)
