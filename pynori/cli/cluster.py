"""`pynori cluster`: show the nodes of a cluster as one of them sees it; add, remove, promote and demote them."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import click

from pynori.cli import exit_codes, maintenance, reform
from pynori.cli.caution import DRY_RUN, YES, confirm, is_at_terminal, say_losses, show_dry_run
from pynori.cli.nodes import NODE_AS_TAG, name_of, names_of
from pynori.cli.server import URL, server_at
from pynori.cli.terminal import end, say, show
from pynori.client.http import RequestFailed, with_query
from pynori.letters import to_lower
from pynori.runtime.reporting.commands import format_command
from pynori.runtime.sharding.shard_names import describe_group


@click.group
def command() -> None:
    """Show and change the nodes of a cluster.

    \b
    pynori cluster status
    pynori cluster add http://10.0.0.2:8080                 the node joins the cluster of --url
    pynori cluster add http://10.0.0.3:8080 --watcher       the node joins without a vote
    pynori cluster remove C
    """


@command.command()
@URL
def status(url: str) -> None:
    """Show the leader, the quorum, and which nodes the node at --url reaches."""
    with server_at(url) as client:
        view = client.get_json("/cluster/topology?votes=true")
    abstaining = view.get("CannotVote", ())  # RavenDB does not tell.
    topology, reached = view["Topology"], view["Status"]
    leader = name_of(view["Leader"] or "-")
    show(f"node {name_of(view['NodeTag'])}, {view['CurrentState']} of term {view['CurrentTerm']}; leader {leader}")
    voters = len(topology["Members"])
    live = {tag for tag in topology["Members"] if tag == view["NodeTag"] or _is_live(reached.get(tag))}
    is_leaderless = not view["Leader"] and view["CurrentState"] != "Passive"
    margin = _spare(len(live) - view["Quorum"], voters - len(live), len(live.intersection(abstaining)), is_leaderless)
    show(f"quorum {view['Quorum']} of {voters} members: {margin}")
    width = max(4, *(len(name_of(tag)) for tag in (view["NodeTag"], *topology["AllNodes"])))
    for role in ("Members", "Promotables", "Watchers"):
        for tag, address in topology[role].items():
            connected = "this one" if tag == view["NodeTag"] else _reached(reached.get(tag))
            connected += ", cannot vote" if tag in abstaining else ""
            show(f"{name_of(tag):{width}} {role.removesuffix('s'):10} {address:36} {connected}")


@command.command()
@URL
@click.argument("address")
@click.option("--tag", help="The tag of the node, 1 to 4 letters from A to Z. Without it, the node gets the next one.")
@click.option("--watcher", is_flag=True, help="The node follows the cluster, and does not vote.")
def add(url: str, address: str, tag: str | None, watcher: bool) -> None:
    """Add the node at ADDRESS to the cluster. The node must not have databases."""
    with server_at(url) as client:
        client.request("PUT", with_query("/admin/cluster/node", url=address, watcher=to_lower(str(watcher)), tag=tag))
    say(f"{address} has joined")


@command.command()
@URL
@click.argument("tag", metavar="NODE", type=NODE_AS_TAG)
@click.option(
    "--force",
    is_flag=True,
    help="Give up the writes and databases that only this node has, and do not move its shards first. "
    "Shards without another replica start empty.",
)
@YES
@DRY_RUN
def remove(url: str, tag: str, force: bool, yes: bool, dry_run: bool) -> None:
    """Remove NODE from the cluster, once other nodes have its writes and its shards.

    The command refuses if the members that remain and respond are not a majority.
    """
    with server_at(url, maintenance.CALL_WAIT_MS) as client:
        preview_path = with_query("/admin/cluster/node/remove/preview", nodeTag=tag, force=to_lower(str(force)))
        if dry_run:
            preview = client.get_json(preview_path)
            names = ", ".join(map(describe_group, preview["Databases"]))
            groups = f", and from the groups of {names}" if names else ""
            show_dry_run(f"remove node {tag} from the cluster{groups}", preview["Losses"])
            return
        losses: list[str] = []
        with suppress(RequestFailed):  # the removal itself says why it is refused
            losses = client.get_json(preview_path)["Losses"]
        if force and losses and is_at_terminal() and not yes:
            confirm("\n".join(f"This gives up {loss}." for loss in losses), name_of(tag))
        path = with_query("/admin/cluster/node", nodeTag=tag, **({"force": "true", "losses": "true"} if force else {}))
        while "ShardsLeft" in (result := client.call("DELETE", path) or {}):
            advice = f"To cancel the removal: {format_command('cluster keep', name_of(tag))}"
            say(f"{result['ShardsLeft']} shards have yet to move. {advice}")
            path = with_query("/admin/cluster/node", nodeTag=tag, wait="true")
    say_losses(result.get("Losses", losses))
    say(f"node {name_of(tag)} was removed")


@command.command()
@URL
@click.argument("address")
def locate(url: str, address: str) -> None:
    """Tell the node at --url that another node of its cluster is at ADDRESS now.

    Use it when so many addresses have changed that the nodes do not find each other. It needs no majority.
    """
    with server_at(url) as client:
        tag = client.call("POST", with_query("/admin/cluster/node/locate", url=address))["NodeTag"]
    say(f"node {name_of(tag)} is at {address}")


@command.command()
@URL
@click.argument("tag", metavar="NODE", type=NODE_AS_TAG)
def keep(url: str, tag: str) -> None:
    """Cancel the removal of NODE while its shards are still moving."""
    with server_at(url) as client:
        client.request("POST", with_query("/admin/cluster/node/keep", nodeTag=tag))
    say(f"node {name_of(tag)} stays in the cluster")


@command.command()
@URL
@click.argument("tag", metavar="NODE", type=NODE_AS_TAG)
def promote(url: str, tag: str) -> None:
    """Make the watcher NODE a member, which votes."""
    with server_at(url) as client:
        client.request("POST", with_query("/admin/cluster/promote", nodeTag=tag))
    say(f"node {name_of(tag)} becomes a member as soon as it has caught up")


@command.command()
@URL
@click.argument("tag", metavar="NODE", type=NODE_AS_TAG)
@DRY_RUN
def demote(url: str, tag: str, dry_run: bool) -> None:
    """Make the member NODE a watcher, which does not vote. The members that remain and respond must be a majority."""
    with server_at(url) as client:
        if dry_run:
            client.request("GET", with_query("/admin/cluster/demote/preview", nodeTag=tag))
            show_dry_run(f"make node {tag} a watcher")
            return
        client.request("POST", with_query("/admin/cluster/demote", nodeTag=tag))
    say(f"node {name_of(tag)} is a watcher")


@command.command()
@URL
def decisions(url: str) -> None:
    """Show the supervisor's latest decisions about databases, with their reasons."""
    with server_at(url) as client:
        response = client.get_json("/admin/cluster/observer/decisions")
    for decision in response["ObserverLog"]:
        show(f"{decision['Date'][:19]} {describe_group(decision['Database']):20} {decision['Message']}")
    if response["Suspended"]:
        say("the supervisor is suspended; try: pynori cluster resume")


@command.command()
@URL
def suspend(url: str) -> None:
    """Suspend the supervisor, for example while nodes are down for maintenance."""
    _suspend(url, True)
    say("the supervisor is suspended")


@command.command()
@URL
def resume(url: str) -> None:
    """Resume the supervisor."""
    _suspend(url, False)
    say("the supervisor is running again")


@command.command("resume-voting")
@URL
@DRY_RUN
def resume_voting(url: str, dry_run: bool) -> None:
    """Let the node at --url vote although its files may be an old copy.

    Such a node votes again by itself when the other members are back. Use this only if one is lost for good: changes
    that only the lost member and this one had agreed on are undone. If nodes have lost their folders Shards, start all
    other nodes first: the shards continue with the keys that those have. Exits with 8 if shards may have lost writes.

    A node that has started without a majority serves its databases with one copy after this. So does one that runs on
    an old directory: their later writes are then lost. A former member that was removed, or whose data directory is
    empty, becomes a new server. That is refused while its cluster calls it.
    """
    with server_at(url) as client:
        if dry_run:
            view = client.get_json("/cluster/topology")
            others = sorted(view["Topology"]["Members"].keys() - {view["NodeTag"]})
            silent = ", ".join(tag for tag in others if not _is_live(view["Status"].get(tag)))
            losses = [f"any changes that this node has forgotten and only node {silent} has"] if silent else []
            if any(problem["key"] == "old-copy" for problem in client.get_json("/health")["details"]):
                losses.append("any writes to this node's only copies that its present files lack")
            show_dry_run(f"let node {view['NodeTag']} vote", losses)
            return
        outcome = client.call("POST", "/admin/cluster/resume-voting")
    if outcome.get("IsNewServer"):
        say("the node is a new server now, and has nothing to do with its former cluster")
        return
    say("the node goes on with the files that it has" if outcome["WasAbstaining"] else "the node was already voting")
    if names := outcome.get("WaitingDatabases"):
        say(
            f"it does not vote in the strong database {', '.join(names)} until it has heard from all other voters. "
            "If one is lost and a database has no majority, run: pynori database recover"
        )
    if "Warning" in outcome:
        end(exit_codes.PARTLY_DONE, outcome["Warning"])


@command.command("resume-tasks")
@URL
def resume_tasks(url: str) -> None:
    """Let the node at --url run its tasks, although it was started on a copy of a data directory.

    Its ETL tasks, CDC sinks, scheduled backups and external replications then use the original's targets and sources.
    Use this only if the original is gone for good. If a whole cluster was copied, run it against each node.
    """
    with server_at(url) as client:
        outcome = client.call("POST", "/admin/cluster/resume-tasks")
    say("the node runs its tasks again" if outcome["WerePaused"] else "the node's tasks were not paused")


for subcommand in (*maintenance.OF_CLUSTER, reform.command, reform.detach):
    command.add_command(subcommand)


def _is_live(status: Any) -> bool:
    """Whether the asked node reaches another one, or knows of a third one that does."""
    gossip = (status or {}).get("Gossip")
    if gossip and gossip["State"] == "Failed":
        return False
    return bool(status and (status.get("Connected") or (gossip and gossip["State"] == "Alive" and gossip["ReachedBy"])))


def _spare(spare: int, down: int, abstaining: int, is_leaderless: bool) -> str:
    """Describe how many more members may fail.

    `spare` is the number of live members beyond the quorum, `down` the number that are not reached, and `abstaining`
    the number of live ones that cannot vote.
    """
    if spare < 0:
        return f"{down} not reached, so there is no majority"
    if is_leaderless:
        return f"{down} not reached; there is no leader, so decisions have stopped. If this lasts, run: pynori alerts"
    missing = ", ".join(
        f"{count} {what}" for count, what in ((down, "not reached"), (abstaining, "cannot vote")) if count
    )
    spare -= abstaining
    if spare < 0:
        return f"{missing}, so there is no majority"
    if missing:
        return f"{missing}; " + (f"{spare} more may fail" if spare else "one more failure stops decisions")
    return f"{spare} of them may fail" if spare else "one failure stops decisions"


def _suspend(url: str, value: bool) -> None:
    with server_at(url) as client:
        client.request("POST", with_query("/admin/cluster/observer/suspend", value=to_lower(str(value))))


def _reached(status: Any) -> str:
    """Describe whether the asked node reaches another one and, if not, for how long it has not."""
    if status and status.get("Connected"):
        return "reached"
    if status and status.get("HasOtherProtocol"):
        return f"refused: {status['ErrorDetails']}"
    since = status.get("SilentForMs") if status else None
    description = "not reached" if since is None else f"not reached for {since / 1_000:.0f} s"
    return description + _others(status.get("Gossip") if status else None)


def _others(gossip: Any) -> str:
    """What the other nodes know about a node that the asked one does not reach."""
    if not gossip:
        return ""
    names = names_of(gossip["ReachedBy"] if gossip["State"] == "Alive" else gossip["MissedBy"])
    if gossip["State"] == "Alive":
        return f"; reached by {names}" if names else ""
    return f"; {to_lower(gossip['State'])}" + (f", nor by {names}" if names else "")
