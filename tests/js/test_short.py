"""Where programs run: on the event loop only what is known to be short, and nothing holds a process for good."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress

import pytest

from pynori.errors import JavaScriptError
from pynori.js.bridge import call_all, document_input, load_nothing
from pynori.js.engine import Program, ScriptLimits
from pynori.js.scripts import Scripts
from pynori.js.short import is_short
from pynori.runtime.time.clock import SystemClock

DOCUMENT = json.dumps({"tags": ["a"], "lines": [{"n": n} for n in range(200)], "text": "x" * 20_000}).encode()


@pytest.fixture(scope="module")
def scripts() -> Iterator[Scripts]:
    scripts = Scripts(server_time_ms=200)  # which a short script does not reach even under a sanitizer
    yield scripts
    scripts.close()


async def call_here(scripts: Scripts, script: str) -> object:
    """Run the script as an event loop does: what it gives, None when it belongs into a child."""
    return scripts.call_short(Program("patch", (script,)), document_input(DOCUMENT, "a", b'{"n":2}'), load_nothing)


@pytest.mark.parametrize(
    "script",
    [
        "this.n = (this.n || 0) + args.n",
        "if (!this.tags.includes($n)) this.tags.push($n); else { delete this.text }",
        "this.lines = this.lines.filter(line => line.n !== args.n)",
        "this.sum = Math.round(this.lines.map(l => l.n * 2).reduce((t, n) => t + n, 0) * 100) / 100",
        "this.text = `${this.tags} and ${args.n}`; put('notes/', { at: new Date(0) })",
        "this.lines.forEach(function (line) { line.n++ })",
        "function sum(lines) { let t = 0; for (const l of lines) t += l.n; return t / 2 } this.sum = sum(this.lines)",
        "const f = n => n < 2 ? n : f(n - 1) + f(n - 2); let k = 0; while (k < 9) this.tags.push(f(k++) ** 2)",
        "const m = new Map(); for (const k in this) m.set(k, m.get(k) ?? 1); this.m = Object.fromEntries(m)",
        "this.a = [...new Set('a,b,a'.split(','))].concat([[1], 2].flat(), [3].flatMap(n => [n, n])).reverse()",
        "this.a = 'a-b-c'.replaceAll('-', '[$&]') + JSON.stringify({ a: 1 }, (key, value) => key ? 2 : value)",
        "this.a = 'b-a'.replace('-', '+').padStart(5).localeCompare('c') + JSON.stringify(JSON.parse('[1]'), null, 1)",
        "this.a = [convertToTimeSpanString(1, 2, 3), toStringWithFormat(1.5, 'N2'), '{0}!'.format(1)]",
    ],
)
def test_plain_scripts_stay(scripts: Scripts, script: str) -> None:
    """Plain changes run where they are asked for, and give what a child gives."""
    given = document_input(DOCUMENT, "a", b'{"n":2}')
    (in_child,) = scripts.call_long(Program("patch", (script,)), [given], load_nothing)
    assert asyncio.run(call_here(scripts, script)) == in_child


@pytest.mark.parametrize(
    "script",
    [
        "(1n << 1000000n).toString()",
        "this.a = `${1n}`",
        "/^(a+)+$/.test(this.text)",
        "w\\u0068ile (true) {}",
        "if (1) /'/; this.x.hang() ; '",
        "while (1) /'/; this.x.hang() ; '",
        "new this.lines.constructor(4e9).reverse()",
        "({ get length() { return 1 } })",
        "function* numbers() {}",
        "try { this.a = 'x'.repeat(1e7) } catch {}",
        "this.n = 1.\ntry { this.a = 'x'.repeat(1e7) } catch {}",
        "({ ...async function () { this.a = 'x'.repeat(1e7) }.call(this) })",
        "this.count = timeseries(this, 'Heat').get().length",
    ],
)
def test_scripts_that_are_not_known(script: str) -> None:
    """What may hang, or hides what it does, is not for the event loop."""
    assert not is_short(Program("patch", (script,)))


HUGE = "const huge = []; huge.length = 4e9;"
GRAPH = "let graph = []; for (let n = 0; n < 60; n++) graph = [graph, graph];"


@pytest.mark.parametrize(
    "script",
    [
        "while (true) {}",
        "const f = n => n ? f(n - 1) + f(n - 1) : 0; f(99)",
        "const a = 'a'.repeat(1e6), b = 'a'.repeat(1e6); while (a === b) {}",
        "'a'.repeat(1e6).indexOf('a'.repeat(5e5) + 'b')",
        "'a'.repeat(1e6)['spl' + 'it']({ toString: () => 'a'.repeat(5e5) + 'b' })",
        "'a'.repeat(1e6).replaceAll('', '$`')",
        "'a'.repeat(99).match('^(a+)+b')",
        "new RegExp('^(a+)+b').test('a'.repeat(99))",
        "regex('a'.repeat(99), '^(a+)+b')",
        "BigInt(7) ** BigInt(300000)",
        "'\\u0323\\u0301'.repeat(3e5).normalize()",
        "this.tags.sort.call({ length: 1e15 })",
        "Object.defineProperty(this, 'a', {})",
        "new Uint8Array(8)",
        "Array(9999).fill('a'.repeat(1e6)).sort()",
        "const list = [], items = list.values(); list.length = 4e9;"
        "new Set([undefined]).isSupersetOf({ size: 1, has: isNaN, keys: () => items })",
        GRAPH + "JSON.stringify(graph)",
        GRAPH + "throw graph",
        GRAPH + "this.map = Object.assign(new Map(), { graph })",
        GRAPH + "for (let n = 0; n < 128; n++) graph = [graph]; this.graph = graph",
        HUGE + "[].concat(huge)",
        HUGE + "[[huge]].flat(2)",
        HUGE + "[1].flatMap(() => huge)",
        HUGE + "JSON.stringify({}, huge)",
        HUGE + "new Set(huge)",
        HUGE + "for (const item of huge) {}",
        HUGE + "this.huge = huge",
        HUGE + "String.raw({ raw: huge })",
        "const list = [], items = list.values(); list.length = 4e9; items.drop(3e9).next()",
    ],
)
def test_scripts_that_would_hold_the_loop_are_given_up(scripts: Scripts, script: str) -> None:
    """Their syntax is ordinary, so only their run shows that they belong into a child."""
    assert is_short(Program("patch", (script,)))
    assert asyncio.run(call_here(scripts, script)) is None


@pytest.mark.parametrize(
    "script",
    [
        "this.tags.length = 4e9; this.tags.includes('x')",
        "this.lines.forEach(x => this.lines.forEach(y => this.lines.forEach(z => this.lines.indexOf(x))))",
        "let s = this.lines.reduce((s, x) => s + s, 'x')",
        "let s = this.text + this.text + this.text, t = s + 'b'; s.includes(t.slice(50000))",
        "this.tags.push(...this.lines); this.lines.map(x => this.text.toUpperCase().toLowerCase().toUpperCase())",
    ],
)
def test_short_forms_that_take_long(scripts: Scripts, script: str) -> None:
    """A script of a harmless form that works on much is given up within a moment, and goes to a child."""
    clock = SystemClock()
    began_ms = clock.monotonic_ms()
    assert is_short(Program("patch", (script,)))
    with suppress(JavaScriptError):
        asyncio.run(call_here(scripts, script))
    assert clock.monotonic_ms() - began_ms < 5_000  # a moment, on a busy machine


def test_deep_recursion_has_the_stack_of_a_child(scripts: Scripts) -> None:
    """The guarded methods of arrays take more stack than the engine's own."""
    script = "const depth = n => n ? [n - 1].map(m => depth(m))[0] + 1 : 0; this.n = depth(130)"
    (outcome,) = call_all(scripts, Program("patch", (script,)), [document_input(b"{}", "a")], load_nothing)
    assert not isinstance(outcome, JavaScriptError) and bytes(outcome.document) == b'{"n":130}'


def test_endless_recursion_does_not_crash_a_thread_with_a_small_stack() -> None:
    program = """if True:
        import threading
        from pynori.js.bridge import call_all, document_input
        from pynori.js.engine import Program
        from pynori.js.scripts import Scripts

        scripts = Scripts()
        patch = Program("patch", ("const f = n => f(n) + 1; f(0)",))
        threading.stack_size(512 * 1024)
        thread = threading.Thread(target=lambda: print(call_all(scripts, patch, [document_input(b"{}", "a")], None)))
        thread.start()
        thread.join()
        scripts.close()
    """
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert "Maximum call stack size exceeded" in done.stdout


def test_a_search_that_hangs_ends() -> None:
    """A call of the engine that never looks at the clock ends with its process, and costs no other call its answer."""
    program = Program("patch", ("if (this.n == 1) this.at = 'a'.repeat(1e6).indexOf('a'.repeat(5e5) + 'b')",))
    inputs = [document_input(b'{"n":%d}' % n, "a") for n in range(3)]
    impatient = Scripts(limits=ScriptLimits(time_ms=50))
    first, second, third = impatient.call_long(program, inputs, load_nothing)
    impatient.close()
    assert isinstance(second, JavaScriptError)
    assert not isinstance(first, JavaScriptError) and bytes(first.document) == b'{"n":0}'
    assert not isinstance(third, JavaScriptError) and bytes(third.document) == b'{"n":2}'
