"""`pynori cluster reform` and `detach`: make a stopped node, or a copy of one, a cluster of one."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from contextlib import AsyncExitStack, closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from pynori import limits
from pynori.cli import exit_codes
from pynori.cli.caution import DRY_RUN
from pynori.cli.files import DIRECTORY, using
from pynori.cli.keys import key_of, key_option
from pynori.cli.terminal import end, say, show
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable
from pynori.errors import InvalidArgument, PynoriError
from pynori.runtime.files import filesystem
from pynori.runtime.net.address import Address, is_secure
from pynori.runtime.net.sockets import dial_blocking

if TYPE_CHECKING:
    from pynori.cluster.consensus.store import Store
    from pynori.cluster.state.reforming import Reformation

WRITES = click.option(
    "--yes", is_flag=True, help="Change the files. Without it, the command only reports what it would do."
)
MASTER_KEY = key_option("--master-key-file", "The master key of the node, if it has one.")
UNCHANGED = "Nothing was changed. To go on, add --yes."


@click.command("reform")
@DIRECTORY
@click.option(
    "--shards-from", "others", multiple=True, type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="A copy of another survivor's data directory; repeatable. Each shard is taken from where it is newest.",
)  # fmt: skip
@WRITES
@DRY_RUN
@click.option("--force", is_flag=True, help="Go on although something responds at the address of another node.")
@MASTER_KEY
def command(directory: Path, others: tuple[Path, ...], yes: bool, dry_run: bool, force: bool) -> None:
    """Make the stopped node in DIRECTORY a cluster of one, when the majority of its cluster is lost for good.

    All other nodes are removed from the cluster, and turn passive if they return. Changes that had not reached this
    node are lost. Run it on one node only. It refuses while one of the other nodes responds.
    """
    writes = yes and not dry_run
    with _planned(directory, others) as (store, plan):
        responding = [tag for tag, url in plan.removed.items() if not force and _responds(url, plan.topology_id)]
        _report(plan, asyncio.run(_reform_shards(directory, others, plan, writes and not responding)))
        if plan.sequences:
            asyncio.run(_report_strong_logs(directory, plan))
        if responding:
            end(
                exit_codes.FAILED,
                f"node {', '.join(responding)} responds, so nothing was changed. If the cluster has a majority, start "
                "this node as it is. Otherwise stop all survivors first.",
            )
        if writes:
            store.write(plan.round, clears_log=True)
    step = "Start it, and restart the programs that use `pynori.open` or `pynori.kv`."
    say(f"node {plan.tag} is a cluster of one now. {step}" if writes else UNCHANGED)


@click.command()
@DIRECTORY
@WRITES
@DRY_RUN
@MASTER_KEY
def detach(directory: Path, yes: bool, dry_run: bool) -> None:
    """Make the copy of a node in DIRECTORY a separate cluster of one, for use as a test system.

    It gets new ids, forgets the other nodes, and has all its backup, replication, ETL and CDC tasks disabled. The
    cluster of the original is not contacted, and does not change.
    """
    from pynori.cluster.recovery.copy_hold import remove_hold
    from pynori.cluster.recovery.folder_marks import mark_as_detached
    from pynori.cluster.state.detaching import plan_detachment
    from pynori.runtime.system.rand import SystemRand

    writes = yes and not dry_run
    with _planned(directory, ()) as (store, plan):
        disabled = plan_detachment(store, plan, SystemRand())
        if writes:  # first, so that no interruption leaves a copy that starts with the ids of its original
            for data_file in filesystem.glob(directory, "Databases/*/data.pynori"):
                mark_as_detached(data_file.parent)
        _report(plan, asyncio.run(_reform_shards(directory, (), plan, writes)), "nodes that are forgotten")
        if disabled:
            show(f"tasks that are disabled: {', '.join(disabled)}")
        if writes:
            store.write(plan.round, clears_log=True)
            remove_hold(directory / "System")
    say("the copy is a cluster of its own now. Start it at another address." if writes else UNCHANGED)


@contextmanager
def _planned(directory: Path, others: tuple[Path, ...]) -> Iterator[tuple[Store, Reformation]]:
    """Hold the data directory of a stopped node, and give its store with the plan for a cluster of one."""
    from pynori.cluster.consensus.store import Store
    from pynori.cluster.state.reforming import plan_reformation
    from pynori.runtime.system.rand import SystemRand
    from pynori.runtime.time.clock import SystemClock
    from pynori.server.process.data_directory import DataDirectory

    for path in (directory, *others):
        if not os.access(path, os.R_OK | os.X_OK):
            end(exit_codes.FAILED, f"{path} cannot be read. Run this as the server's user.")
        if not filesystem.is_dir(path / "System"):
            end(exit_codes.NOT_FOUND, f"{path} is not the data directory of a server")
    if (owner := directory.joinpath("System").stat().st_uid) != os.geteuid():
        why = "because the server could not open files that another one writes"
        end(exit_codes.FAILED, f"run this as the user who owns {directory}, {why}: sudo -u '#{owner}' pynori ...")
    with using(directory):
        held = DataDirectory.acquire(directory)
        try:
            with closing(Store.open(held.system, key_of(held.system))) as store:
                # With the time as the term, fencing tokens keep rising although indexes may be given again.
                yield store, plan_reformation(store, SystemRand(), least_term=int(SystemClock().now().timestamp()))
        finally:
            held.release()


def _responds(url: str, topology_id: str) -> bool:
    """Return whether a node of the cluster may be running at an address.

    A secured node cannot be asked without a certificate, and a stalled one does not say. So whatever accepts a
    connection counts, unless it says that it belongs to another cluster.
    """
    without_tls = replace(Address.parse(url), scheme="http")
    try:
        dial_blocking(without_tls, limits.NODE_QUESTION_MS).close()
    except OSError:
        return False
    if is_secure(url):
        return True
    try:
        with HttpClient(url, limits.NODE_QUESTION_MS) as client:
            return bool(client.get_json("/cluster/topology")["Topology"]["TopologyId"] == topology_id)
    except RequestFailed, ServerNotReachable, ValueError, KeyError, TypeError:
        return True


async def _reform_shards(directory: Path, others: tuple[Path, ...], plan: Reformation, writes: bool) -> list[int]:
    """Make this node the only voter of each key-value shard, using the newest replica among the given folders.

    Nothing is changed unless `writes` is true. Return the shards of which no replica is left.
    """
    from pynori.keyvalue.disk import LsmDisk
    from pynori.keyvalue.reforming import copy_replica, make_only_voter, reach_of
    from pynori.server.keyvalue.files import folder_of
    from pynori.server.keyvalue.recovery import forget_old_copy
    from pynori.server.process.data_directory import SHARDS

    if not plan.started or not plan.keeps_shards:
        return plan.started
    own = folder_of(directory / SHARDS, plan.node_id, plan.shard_count)
    if not filesystem.is_dir(own):
        raise InvalidArgument(f"the node's shards are missing: there is no folder {own}. Use another survivor.")
    folders = [own, *(_shards_of(each, plan) for each in others)]
    async with AsyncExitStack() as stack:
        disks: list[LsmDisk] = []
        for folder in folders:
            disks.append(LsmDisk.open(folder, key_of(folder)))
            stack.push_async_callback(disks[-1].close)
        lost = []
        for shard in plan.started:
            reaches = [reach_of(disk, shard) or (-1, -1) for disk in disks]
            if max(reaches) < (0, 0):
                lost.append(shard)
            elif writes and (newest := reaches.index(max(reaches))):
                copy_replica(disks[newest], disks[0], shard)
        if writes:
            make_only_voter(disks[0], plan.node_id, plan.started, plan.least_term)
            forget_old_copy(own.parent)
    return lost


def _shards_of(directory: Path, plan: Reformation) -> Path:
    """The folder with the shards of another node of the same cluster. Raises: InvalidArgument."""
    from pynori.cluster.consensus.store import SMALL_TABLES, Store
    from pynori.server.keyvalue.files import folder_of
    from pynori.server.process.data_directory import SHARDS

    with closing(Store.open(directory / "System", key_of(directory / "System"))) as store:
        node = store.load(SMALL_TABLES).node
    if node is None or node["topology_id"] != plan.topology_id:
        raise InvalidArgument(f"{directory} belongs to another cluster")
    if not filesystem.is_dir(folder := folder_of(directory / SHARDS, node["id"], plan.shard_count)):
        raise InvalidArgument(f"{directory} has no shards")
    return folder


def _report(plan: Reformation, lost: list[int], of_others: str = "nodes that are removed") -> None:
    lines = {
        of_others: list(plan.removed),
        "databases that are kept": plan.complete,
        "databases that are kept, but had not caught up": plan.behind,
        "databases that have no files on this node": plan.absent,
    }
    show(f"node {plan.tag} knows the cluster's state up to index {plan.known_index}")
    if not plan.removed:
        show("it is the only node already. If it was re-formed before, what that has lost is counted as kept below.")
    show(*(f"{what}: {', '.join(names)}" for what, names in lines.items() if names))
    if plan.started:
        show(f"shards that are kept: {len(plan.started) - len(lost)} of {len(plan.started)}")
    if lost:
        show(f"shards that start empty: {' '.join(map(str, lost))}")


async def _report_strong_logs(directory: Path, plan: Reformation) -> None:
    """Show how far this node has the log of each strong database, so that an operator can compare the survivors."""
    from pynori_core.base import EngineError

    from pynori.cluster.model.strong import GROUPS_MAX
    from pynori.keyvalue.disk import LsmDisk
    from pynori.keyvalue.reforming import reach_of
    from pynori.server.keyvalue.files import folder_of
    from pynori.server.process.data_directory import STRONG_LOGS

    folder = folder_of(directory / STRONG_LOGS, plan.node_id, GROUPS_MAX)
    reaches = {}
    if filesystem.is_dir(folder):
        try:
            async with AsyncExitStack() as stack:
                disk = LsmDisk.open(folder, key_of(folder))
                stack.push_async_callback(disk.close)
                reaches = {name: reach_of(disk, sequence.group_number) for name, sequence in plan.sequences.items()}
        except (PynoriError, EngineError, OSError) as error:
            show(f"the logs of the strong databases cannot be read: {error}")
    for name, sequence in plan.sequences.items():
        if name in plan.absent:
            show(f"strong database {name}: no files")
        elif (reach := reaches.get(name)) is None:
            show(f"strong database {name}: no log")
        else:
            term, index = reach
            show(f"strong database {name}: epoch {sequence.epoch}, term {term}, index {index}")
    show(
        "Later writes to strong databases are lost, even if they were acknowledged. Compare all survivors, and choose "
        "one that had caught up and has the highest epoch, then term, then index."
    )
