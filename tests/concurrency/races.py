"""A detector of data races in Python code, which finds a race even when no bad interleaving happens.

`install` rewrites modules as they are imported, so that they report three kinds of access: setting an
attribute, changing a container that an attribute or a global holds, and iterating over such a container. Two accesses
to the same place race if at least one is a change, if they hold no lock in common, and if their threads were at work
at the same time: neither has handed anything over or waited for anything since the earlier access. A thread that runs
an event loop is always at work.

Reading an attribute is not reported, because one thread may replace an immutable value that others read. Nor is
what a constructor sets, because no other thread has the object yet.
"""

import ast
import asyncio
import builtins
import contextlib
import functools
import hashlib
import itertools
import logging
import marshal
import os
import queue
import sys
import threading
import weakref
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor, thread
from importlib.machinery import PathFinder, SourceFileLoader
from pathlib import Path
from typing import NamedTuple

import uvloop

CHANGING_METHODS = {
    "add", "append", "appendleft", "clear", "discard", "extend", "insert", "move_to_end", "pop", "popitem", "popleft",
    "remove", "setdefault", "sort", "update",
}  # fmt: skip
VIEW_METHODS = {"items", "keys", "values"}
CONTAINERS = (
    dict,
    list,
    set,
    deque,
    bytearray,
    weakref.WeakSet,
    weakref.WeakKeyDictionary,
    weakref.WeakValueDictionary,
)
LOCKS = (type(threading.Lock()), type(threading.RLock()), threading.Condition)
OWNERS_MAX = 20_000  # objects whose accesses are remembered; then the detector starts afresh
BYTECODE = Path(__file__).resolve().parents[2] / "build" / "races"
VERSION = Path(__file__).read_bytes() + sys.version.encode()


class Rewriter(ast.NodeTransformer):
    """Adds calls of the detector's hooks to a module."""

    def __init__(self, module, tree):
        self._module = module
        self._is_in_constructor = False
        assignments = [node for node in tree.body if isinstance(node, ast.Assign | ast.AnnAssign)]
        stored = (name for node in assignments for name in ast.walk(node) if isinstance(name, ast.Name))
        self._globals = {name.id for name in stored if isinstance(name.ctx, ast.Store)}

    def _hook(self, name, node, *arguments):
        site = ast.Constant(f"{self._module}:{node.lineno}")
        call = ast.Call(ast.Name(name, ast.Load()), [*arguments, site], [])
        return ast.copy_location(call, node)

    def _container(self, node, is_change):
        """Return an expression with the value of `node`, which reports the access if the value is a container."""
        if isinstance(node, ast.Attribute) and not node.attr.startswith("__"):
            return self._hook("race_member", node, node.value, ast.Constant(node.attr), ast.Constant(is_change))
        if isinstance(node, ast.Name) and node.id in self._globals:
            return self._hook("race_global", node, node, ast.Constant(node.id), ast.Constant(is_change))
        return node

    def _iterated(self, node):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in VIEW_METHODS:
            node.func.value = self._container(node.func.value, is_change=False)
            return node
        return self._container(node, is_change=False)

    def visit_FunctionDef(self, node):
        outer = self._is_in_constructor
        self._is_in_constructor = node.name == "__init__"
        self.generic_visit(node)
        self._is_in_constructor = outer
        return node

    visit_AsyncFunctionDef = visit_FunctionDef

    def visit_Attribute(self, node):
        self.generic_visit(node)
        is_of_new_object = self._is_in_constructor and getattr(node.value, "id", None) == "self"
        if not isinstance(node.ctx, ast.Load) and not is_of_new_object:
            node.value = self._hook("race_attribute", node, node.value, ast.Constant(node.attr))
        elif node.attr in ("acquire", "release"):  # whether it is called here or passed on
            node.value = self._hook("race_context", node, node.value)
        return node

    def visit_Subscript(self, node):
        self.generic_visit(node)
        if not isinstance(node.ctx, ast.Load):
            node.value = self._container(node.value, is_change=True)
        return node

    def visit_Call(self, node):
        self.generic_visit(node)
        if isinstance(node.func, ast.Attribute) and node.func.attr in CHANGING_METHODS:
            node.func.value = self._container(node.func.value, is_change=True)
            if node.func.attr.startswith("pop"):
                return self._hook("race_taken", node, node)
        return node

    def visit_For(self, node):
        self.generic_visit(node)
        node.iter = self._iterated(node.iter)
        return node

    visit_comprehension = visit_For

    def visit_With(self, node):
        self.generic_visit(node)
        for item in node.items:
            item.context_expr = self._hook("race_context", item.context_expr, item.context_expr)
        return node


class ThreadState:
    """What the detector knows of one thread."""

    def __init__(self, tick):
        self.ident = threading.get_ident()  # `current_thread` does not work while a thread starts
        self.synchronized_tick = tick  # when it last handed something over, or waited
        self.locks = ()  # the ids of those that it holds

    def thread_name(self):
        """Return None once the thread has ended."""
        return next((running.name for running in threading.enumerate() if running.ident == self.ident), None)


class Access(NamedTuple):
    state: ThreadState
    tick: int
    locks: tuple[int, ...]
    site: str


class HeldLock:
    """Stands for a lock in a `with` statement or a call, and notes that the thread holds it."""

    def __init__(self, lock, state):
        self._lock = lock
        self._state = state

    def __enter__(self):
        result = self._lock.__enter__()
        self._state.locks += (id(self._lock),)
        return result

    def __exit__(self, *exception):
        self._state.locks = self._state.locks[:-1]
        return self._lock.__exit__(*exception)

    def acquire(self, *arguments, **keywords):
        is_acquired = self._lock.acquire(*arguments, **keywords)
        # Without arguments, a lock may be a signal that another thread releases.
        if is_acquired and (arguments or keywords):
            self._state.locks += (id(self._lock),)
        return is_acquired

    def release(self):
        self._state.locks = tuple(held for held in self._state.locks if held != id(self._lock))
        self._lock.release()


class Detector:
    """The hooks that rewritten modules call. `report` gets one line for each place that has a race."""

    def __init__(self, report):
        self._report = report
        self._ticks = itertools.count()
        self._local = threading.local()
        self._owners = {}  # by id: what keeps or names the object, and its last accesses
        self._reported = set()

    def _state(self):
        try:
            return self._local.state
        except AttributeError:
            self._local.state = ThreadState(next(self._ticks))
            return self._local.state

    def synchronize(self):
        if asyncio._get_running_loop() is None:
            self._state().synchronized_tick = next(self._ticks)

    def context(self, manager, site):
        return HeldLock(manager, self._state()) if isinstance(manager, LOCKS) else manager

    def attribute(self, owner, name, site):
        if not isinstance(owner, threading.local):
            self._access(owner, name, True, site)
        return owner

    def taken(self, value, site):
        """What a thread takes out of a container under a lock, another thread has handed over."""
        if self._state().locks:
            self.synchronize()
        return value

    def member(self, owner, name, is_change, site):
        value = getattr(owner, name)
        if isinstance(value, CONTAINERS) and not isinstance(owner, threading.local):
            self._access(owner, name, is_change, site)
        return value

    def global_name(self, value, name, is_change, site):
        if isinstance(value, CONTAINERS):
            self._access(sys.modules[site.partition(":")[0]], name, is_change, site)
        return value

    def _accesses_of(self, owner):
        reference, accesses = self._owners.get(id(owner), (None, None))
        if reference is None or reference() is not owner:
            if len(self._owners) > OWNERS_MAX:
                self._owners = {}
            # An object without weak references is kept, so that no other one gets its id.
            reference = weakref.ref(owner) if type(owner).__weakrefoffset__ else lambda: owner
            accesses = {}
            self._owners[id(owner)] = reference, accesses
        return accesses

    def _access(self, owner, name, is_change, site):
        state = self._state()
        access = Access(state, next(self._ticks), state.locks, site)
        accesses = self._accesses_of(owner)
        conflicting = [accesses.get((name, True)), accesses.get((name, False)) if is_change else None]
        accesses[name, is_change] = access
        for earlier in conflicting:
            if earlier is not None and are_racing(earlier, access):
                self._report_once(owner, name, earlier, access)

    def _report_once(self, owner, name, earlier, later):
        place = f"{getattr(owner, '__name__', None) or type(owner).__name__}.{name}"
        if place not in self._reported:
            self._reported.add(place)
            sides = (f"{access.site} in {access.state.thread_name()}" for access in (earlier, later))
            self._report(f"{place} {' and '.join(sides)}")


def are_racing(earlier, later):
    if earlier.state.ident == later.state.ident:
        return False
    if max(earlier.state.synchronized_tick, later.state.synchronized_tick) > earlier.tick:
        return False
    return set(earlier.locks).isdisjoint(later.locks) and earlier.state.thread_name() is not None


class RewritingLoader(SourceFileLoader):
    def source_to_code(self, data, path):
        tree = ast.parse(data, path)
        tree = ast.fix_missing_locations(Rewriter(self.name, tree).visit(tree))
        return compile(tree, path, "exec", dont_inherit=True)

    def get_code(self, name):
        """Keep rewritten bytecode apart from the ordinary one, and by the version of this file."""
        source = self.get_data(self.path)
        cached = BYTECODE / hashlib.sha256(VERSION + self.path.encode() + source).hexdigest()
        if cached.exists():
            return marshal.loads(cached.read_bytes())
        code = self.source_to_code(source, self.path)
        BYTECODE.mkdir(parents=True, exist_ok=True)
        unfinished = cached.with_suffix(f".{os.getpid()}")
        unfinished.write_bytes(marshal.dumps(code))
        unfinished.rename(cached)
        return code


class RewritingFinder:
    def __init__(self, packages):
        self._packages = packages

    def find_spec(self, name, path, target=None):
        if name.partition(".")[0] not in self._packages:
            return None
        spec = PathFinder.find_spec(name, path)
        if spec is not None and isinstance(spec.loader, SourceFileLoader):
            spec.loader = RewritingLoader(name, spec.origin)
        return spec


def synchronizing(function, detector):
    """Return the function, with a point of synchronization before and after each call."""

    @functools.wraps(function)
    def call(*arguments, **keywords):
        detector.synchronize()
        try:
            return function(*arguments, **keywords)
        finally:
            detector.synchronize()

    return call


def holding_its_lock(handle, detector):
    """Return the method `handle` of log handlers, with the lock noted that it takes around `emit`."""

    @functools.wraps(handle)
    def call(handler, record):
        with detector.context(handler.lock or contextlib.nullcontext(), "logging"):
            return handle(handler, record)

    return call


def install(packages, report):
    """Watch the modules of some packages that are imported from now on, for the rest of the process."""
    detector = Detector(report)
    builtins.race_attribute = detector.attribute
    builtins.race_taken = detector.taken
    builtins.race_member = detector.member
    builtins.race_global = detector.global_name
    builtins.race_context = detector.context
    handovers = [
        (threading.Condition, "notify"),  # for the giving side of futures, events, semaphores and queues
        (threading.Condition, "wait"),
        (threading.Event, "wait"),
        (threading.Semaphore, "acquire"),
        (threading.Semaphore, "__enter__"),
        (Future, "result"),
        (Future, "exception"),
        (queue.Queue, "get"),
        (threading.Thread, "start"),
        (ThreadPoolExecutor, "submit"),
        (thread._WorkItem, "run"),
        (asyncio.BaseEventLoop, "call_soon_threadsafe"),
        (uvloop.Loop, "call_soon_threadsafe"),
    ]
    for owner, name in handovers:
        setattr(owner, name, synchronizing(getattr(owner, name), detector))
    logging.Handler.handle = holding_its_lock(logging.Handler.handle, detector)
    sys.meta_path.insert(0, RewritingFinder(packages))
    if "pynori" in packages:
        from pynori.embed.loop_call import LoopCall  # its queue is built in, and cannot be wrapped

        LoopCall.wait = synchronizing(LoopCall.wait, detector)
