"""`pynori serve`: read the settings, start the server, listen, and stop at a signal.

Test drivers read what it prints on stdout: a few lines about the node, then `Server available on: URL` as soon as the
server answers requests.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import faulthandler
import gc
import os
import select
import signal
import sys
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

import click

import pynori
from pynori import limits
from pynori.cli import exit_codes
from pynori.cli.options import options_text
from pynori.cli.parent import watch_parent
from pynori.cli.terminal import end, show
from pynori.config import Loaded, Settings, load
from pynori.errors import BadSetting, CannotStart, Corrupt, PynoriError
from pynori.runtime.net.address import Address, is_loopback, is_wildcard
from pynori.runtime.net.sockets import require_free
from pynori.runtime.reporting import log
from pynori.runtime.reporting.commands import format_command
from pynori.runtime.scheduling import threads
from pynori.runtime.system import thread_report
from pynori.runtime.system.host import raise_open_files_max

if TYPE_CHECKING:
    from pynori.http.connection.listener import Listener
    from pynori.server.server import Server

STDOUT = 1  # its descriptor


class ServeCommand(click.Command):
    """A command with the settings as its options."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        formatter.write("\n" + options_text() + "\n")


@click.command(
    cls=ServeCommand,
    context_settings={"ignore_unknown_options": True},
    options_metavar="[--SETTING=VALUE]...",
)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED, metavar="")
def command(arguments: tuple[str, ...]) -> None:
    """Run the server until SIGTERM or SIGINT. It then finishes the requests in progress.

    \b
    pynori serve
    pynori serve --url http://127.0.0.1:9000 --data-dir /var/lib/pynori --log-format json
    pynori serve --RunInMemory=true --sample
    pynori serve --rpc-addr 127.0.0.1:6000 --seed-nodes 127.0.0.1:6001,127.0.0.1:6002

    \b
    Exit codes: 0 a signal has stopped the server, 78 a setting is wrong, or its address or folder is in use, 1 failed.
    """
    import uvloop

    try:
        loaded = load(arguments)
    except BadSetting as error:
        end(exit_codes.BAD_SETTING, str(error))
    gc.disable()  # the imports make many objects and hardly any garbage
    sys.setswitchinterval(limits.SWITCH_INTERVAL_MS / 1_000)
    try:
        uvloop.run(_serve(loaded))
    except CannotStart as error:
        end(exit_codes.BAD_SETTING, str(error))
    except Corrupt as error:  # The fault is in the files, so a traceback would explain nothing.
        log.error("serve", f"failed: {error}")
        sys.exit(exit_codes.FAILED)
    except (PynoriError, OSError) as error:
        log.error("serve", f"failed: {error}", error=error)
        sys.exit(exit_codes.FAILED)


async def _serve(loaded: Loaded) -> None:
    from pynori_core.base import use_short_slices
    from pynori_core.storage import share_disk

    from pynori.runtime.scheduling.fair_pool import FairPool
    from pynori.runtime.scheduling.garbage import FullCollections
    from pynori.server.process.crashes import watch_for_crashes
    from pynori.server.process.memory import MemoryBudget
    from pynori.server.sample.trading_house import load_sample
    from pynori.server.server import Server

    gc.freeze()  # a full collection holds up every request, so it leaves out the modules
    gc.enable()
    settings = loaded.settings
    node = settings.node_id or "A"
    log.configure(settings.log_level, settings.log_format, node, settings.log_directory)
    watch_for_crashes(settings, node)
    faulthandler.register(signal.SIGUSR1)  # the stacks of all threads, on stderr
    thread_report.offer_stacks()
    for note in loaded.notes:
        log.info("settings", note)
    address = Address.parse(settings.server_url)
    # NoriKV's files often name no HTTP address, also for several servers on one machine.
    may_move = loaded.is_from_yaml and loaded.origins["server_url"] == "default"
    _require_addresses(settings, None if may_move else address)
    stopping = _watch_signals()
    memory = MemoryBudget(settings)
    raise_open_files_max()
    use_short_slices(limits.SERVING_SLICE_US)
    asyncio.get_running_loop().set_default_executor(FairPool())
    server = await Server.start(settings, on_demand=True)
    log.name_nodes(lambda message: server.state.naming.names.apply(message))
    server.tasks.start("memory budget", memory.run())
    server.tasks.start("garbage collection", FullCollections(server.clock).run())
    server.tasks.start("pressure monitor", server.pressure.watch())
    server.tasks.start("monitor", server.monitor.watch())
    server.tasks.start("history of other nodes", server.relay.copy_histories())
    server.monitor.origins = loaded.origins
    server.metrics.add_source(memory.families)
    server.turns.on_shared = share_disk
    server.want_stop = stopping.set
    try:
        if settings.sample:
            await load_sample(server.databases)
        with _named("ServerUrl", address):
            listener = await _listen(server, address, may_move)
        listeners = contextlib.ExitStack()
        try:
            server.note_listening(str(listener.address))  # Nothing may be awaited before this.
            if settings.proxy_url is not None:
                proxy_address = Address.parse(settings.proxy_url)
                with _named("Security.Proxy.Url", proxy_address, "--proxy-url"):
                    log.info("serve", f"proxies connect to {await listener.listen_for_proxies(proxy_address)}")
            tcp_url = await _listen_for_workers(listener, settings.tcp_url, listeners)
            server.announce(str(listener.address), tcp_url)
            rpc = await _listen_for_rpc(listener, listeners)
            if settings.parent_process_id is not None:
                server.tasks.start("parent process monitor", watch_parent(settings.parent_process_id, stopping))
            async with _probes(listener, settings.health_url) as probe_url:
                _greet(settings, server.url, server.node_tag, server.databases.names(), probe_url, rpc)
                await stopping.wait()
            log.info("serve", "stopping: finishing the requests in progress")
            await asyncio.gather(*(each.drain(settings.shutdown_grace_seconds) for each in (listener, rpc) if each))
            await server.hand_over(settings.shutdown_grace_seconds)
        finally:
            listeners.close()
            listener.close()
    finally:
        await server.stop()
    log.info("serve", "stopped")


def _require_addresses(settings: Settings, address: Address | None) -> None:
    """Raise CannotStart if an address is in use. This runs first, so that a failed start creates no data directory."""
    if address is not None:
        with _named("ServerUrl", address):
            require_free(address)
    if settings.rpc_addr is not None:
        from pynori.http.keyvalue.listener import require_library

        require_library()
        rpc_address = Address.parse(settings.rpc_addr, "tcp")
        with _named("RpcAddress", rpc_address, "--rpc-addr"):
            require_free(rpc_address)


async def _listen(server: Server, address: Address, may_move: bool) -> Listener:
    """Listen at an address. With `may_move`, take a free port instead if this one is in use."""
    from pynori.http import listen

    try:
        return await listen(server, address)
    except OSError as error:
        if not may_move or error.errno != errno.EADDRINUSE:
            raise
        log.warn("serve", f"{error.strerror}, so HTTP gets a free port. Set http_addr to choose one.")
        return await listen(server, replace(address, port=0))


async def _listen_for_rpc(main: Listener, listeners: contextlib.ExitStack) -> Listener | None:
    """Serve the key-value service, if this node has it."""
    server, settings = main.server, main.server.settings
    if server.kv is None or settings.rpc_addr is None:
        return None
    from pynori.http.keyvalue.listener import listen_for_rpc

    address = Address.parse(settings.rpc_addr, "tcp")
    with _named("RpcAddress", address, "--rpc-addr"):
        listener = listeners.enter_context(contextlib.closing(await listen_for_rpc(main, address)))
    public = Address.parse(settings.public_rpc_addr or settings.rpc_addr, "tcp")
    host = Address.parse(server.url).host if is_wildcard(public.host) else public.host
    await server.kv.announce(replace(public, host=host, port=public.port or listener.address.port).host_and_port)
    return listener


async def _listen_for_workers(main: Listener, url: str | None, listeners: contextlib.ExitStack) -> str:
    """Give subscription workers an address of their own, if there is one. Returns it with the port that was bound."""
    if url is None:
        return ""
    from pynori.http.connection.subscription_port import listen_for_workers

    address = Address.parse(url, "tcp")
    with _named("ServerUrl.Tcp", address, "--tcp-url"):
        listener = listeners.enter_context(contextlib.closing(await listen_for_workers(main, address)))
    return str(replace(address, port=listener.address.port))


@contextlib.asynccontextmanager
async def _probes(main: Listener, url: str | None) -> AsyncIterator[str | None]:
    """Serve health probes at `url` during the block, and yield the bound address. Without a URL, yield None."""
    if url is None:
        yield None
        return
    from pynori.http.connection.probes import listen_for_probes

    address = Address.parse(url)
    with _named("Health.Url", address, "--health-url"):
        listener = await listen_for_probes(main, address)
    with contextlib.closing(listener):
        yield str(listener.address)


def _greet(
    settings: Settings, url: str, node_tag: str, databases: list[str], probe_url: str | None, rpc: Listener | None
) -> None:
    """Print the start-up lines, and warn if an unsecured server listens beyond the loopback address."""
    where = "in memory, lost when the server stops" if settings.run_in_memory else str(settings.data_dir.absolute())
    name = settings.node_id if rpc is not None and settings.node_id else node_tag
    lines = [
        f"Pynori {pynori.__version__}, node {name}, {'secured' if settings.secured else 'unsecured'}",
        f"Data: {where}",
        f"Databases: {len(databases)}" + (f" ({', '.join(databases[:5])}{', ...' if len(databases) > 5 else ''})"),
        f"Studio: {url}/studio",
        *([f"Health: {probe_url}/health/quick"] if probe_url else []),
        *([f"Key-value service (gRPC): {rpc.address.host_and_port}"] if rpc else []),
        f"Server available on: {url}",
        "Ctrl-C to stop",
    ]
    if not databases:
        lines[2] = "Databases: none yet; try: pynori serve --sample"
    # The server goes on when the program that has started it no longer reads its output.
    with contextlib.suppress(OSError):
        if _is_output_full():
            text = "".join(f"{log.one_line(line)}\n" for line in lines)
            threads.start("greeting", _write_when_read, text.encode())
        else:
            show(*lines)
    hosts = {Address.parse(settings.server_url).host, *([rpc.address.host] if rpc else [])}
    if not settings.secured and (host := next((each for each in sorted(hosts) if not is_loopback(each)), None)):
        log.warn("serve", f"serving {host} without TLS, as Security.UnsecuredAccessAllowed={settings.unsecured_access}")


def _is_output_full() -> bool:
    waiting = select.poll()
    waiting.register(STDOUT, select.POLLOUT)
    return not waiting.poll(0)


def _write_when_read(text: bytes) -> None:
    """Write to the standard output, blocking until its reader makes room.

    This bypasses `sys.stdout`, whose lock the exit of the process would wait for.
    """
    with contextlib.suppress(OSError):
        os.write(STDOUT, text)


def _watch_signals() -> asyncio.Event:
    """An event that SIGTERM and SIGINT set. A second SIGINT ends the process at once; the journal makes that safe."""
    stopping = asyncio.Event()
    loop = asyncio.get_running_loop()

    def interrupted() -> None:
        if stopping.is_set():
            os._exit(exit_codes.INTERRUPTED)
        stopping.set()

    loop.add_signal_handler(signal.SIGINT, interrupted)
    loop.add_signal_handler(signal.SIGTERM, stopping.set)
    return stopping


@contextlib.contextmanager
def _named(setting: str, address: Address, flag: str = "--url") -> Iterator[None]:
    """Name the setting in an error about its address. Raises: CannotStart."""
    try:
        yield
    except OSError as error:
        way_out = ""
        if error.errno == errno.EADDRINUSE:
            next_port = {flag.removeprefix("--"): replace(address, port=address.port + 1)}
            way_out = f"; try: {format_command('serve', **next_port)}"
        raise CannotStart(f"{setting}: {error.strerror}{way_out}") from error
