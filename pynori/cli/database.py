"""`pynori database`: show, create and delete databases; choose and compare the nodes that hold them."""

from __future__ import annotations

from typing import Any

import click

from pynori.cli import consistency, exit_codes, maintenance, sharding
from pynori.cli.caution import DRY_RUN, YES, confirm, is_at_terminal, say_losses, show_dry_run
from pynori.cli.keys import given_key, key_option
from pynori.cli.nodes import NODE_AS_TAG, name_of, names_of, with_names
from pynori.cli.server import URL, keep_to, server_at
from pynori.cli.sharding_option import SHARD
from pynori.cli.terminal import end, print_json, say, show
from pynori.client.http import HttpClient, with_query
from pynori.cluster.model import strong
from pynori.letters import to_lower
from pynori.runtime.reporting.commands import format_group_command
from pynori.runtime.sharding.shard_names import describe_group, split_name

VERIFY_WAIT_MS = 24 * 3_600_000  # the server reads all items before it responds


@click.group
def command() -> None:
    """Show and change databases, and the nodes that hold them.

    \b
    pynori database list
    pynori database create crm --replication-factor 3
    pynori database create crm --node A --node C            clients prefer the first node
    pynori database add-node crm                            copies it to the node with the fewest databases
    pynori database remove-node crm C                       deletes the copy on that node
    pynori database shard status crm                        shows the shards of a sharded database
    pynori database consistency crm strong                  converts it; without a mode, shows its leader
    pynori database verify crm                              compares the copies
    pynori database verify crm --shard 2                    compares those of one shard
    """


@command.command("list")
@URL
def list_all(url: str) -> None:
    """Show each database with its state on the node at --url, and the nodes that hold it."""
    with server_at(url) as client:
        databases = client.get_json("/databases")["Databases"]
    for database in databases:
        groups = database["NodesTopology"]
        roles = [
            f"{name}: {names_of(node['NodeTag'] for node in groups[field])}"
            for field, name in (("Members", "members"), ("Promotables", "promotables"), ("Rehabs", "rehabs"))
            if groups[field]
        ]
        if database.get("IsSharded"):
            roles.insert(0, f"{database['ShardCount']} shards, replication factor {database['ReplicationFactor']}")
        if database.get("IsConverting"):
            roles.append("its consistency is being converted")
        elif database.get("Consistency") == strong.STRONG:
            roles.append("strong")
        show(f"{database['Name']:24} {database['State']:28} {'; '.join(roles)}")
        if database["Condition"]:
            show(f"{'':24} {with_names(database['Condition'])}")
        for tag, status in groups["Status"].items():
            if status["LastError"]:
                show(f"{'':24} {name_of(tag)}: {with_names(status['LastError'])}")


@command.command()
@URL
@click.argument("name")
@click.option(
    "--replication-factor",
    type=click.IntRange(1),
    help="The number of nodes that hold the database.  [default: those of --node, or else 3 if there are as many]",
)
@click.option(
    "--node",
    "nodes",
    type=NODE_AS_TAG,
    multiple=True,
    help="A node that holds it; repeatable. Clients prefer the first.",
)
@click.option("--dynamic", is_flag=True, help="Replace a node that stays unreachable by another one.")
@click.option("--shards", type=sharding.COUNT, help="Divide the database among so many shards.")
@click.option(
    "--consistency",
    "mode",
    type=click.Choice(["strong", "eventual"], case_sensitive=False),
    help="Whether the copies act as one server, or each takes writes alone (multi-master).  [default: strong from the "
    "second copy on, unless the server's setting is Eventual]",
)
@key_option("--key-file", "Encrypt the database with this key.")
def create(
    url: str,
    name: str,
    replication_factor: int | None,
    nodes: tuple[str, ...],
    dynamic: bool,
    shards: int,
    mode: str | None,
) -> None:
    """Create database NAME."""
    if nodes and (replication_factor or 0) > len(nodes):
        raise click.UsageError(f"{replication_factor} copies need as many --node options, got {len(nodes)}")
    topology = {"Members": list(nodes), "DynamicNodesDistribution": dynamic}
    record: dict[str, Any] = {"DatabaseName": name, "Topology": topology}
    if shards:
        record["Sharding"] = {"Shards": dict.fromkeys(map(str, range(shards)), topology)}
    if mode:
        record["Settings"] = {strong.SETTING: mode.capitalize()}
    with server_at(url) as client:
        if (key := given_key("--key-file")) is not None:
            if not client.is_secure:
                raise click.UsageError("--key-file needs an https address")
            client.request("POST", with_query("/admin/secrets", name=name), key.text().encode())
        path = with_query("/admin/databases", name=name, replicationFactor=replication_factor, listKept="true")
        created = client.call("PUT", path, {**record, "Encrypted": key is not None})
        members = created["Topology"]["Members"] + created["Topology"]["Promotables"]
        say(f"{name} is on {names_of(members)}")
        if holders := created.get("KeptFilesOn"):
            say(f"it has taken over the files on node {names_of(holders)}, with their documents")
        if mode or (len(members) > 1 and max(replication_factor or 0, len(nodes)) != 1):
            consistency.say_choice(client, name)
    if len(members) < (replication_factor or 0):
        end(exit_codes.PARTLY_DONE, f"it has fewer than {replication_factor} copies, because there are too few nodes")


@command.command()
@URL
@click.argument("name")
@click.option(
    "--keep-files",
    is_flag=True,
    help="Keep the files. A new database with the same spelling gets their documents, but no indexes.",
)
@YES
@DRY_RUN
@SHARD
def delete(url: str, name: str, keep_files: bool, yes: bool, dry_run: bool) -> None:
    """Delete database NAME on all nodes, with all of its shards. A single shard is refused: merge it instead."""
    with server_at(url) as client:
        nodes = ", ".join(_existing_nodes_of(client, name))
        deleted = _describe_with_shards(client, name)
    if dry_run and _is_deletion_ignored(url, name, keep_files):
        show_dry_run(f"do nothing: {_describe_lock(name)}")
        return
    if dry_run:
        show_dry_run(f"delete {deleted} on node {nodes}, and {'keep its files' if keep_files else 'its files'}")
        return
    if is_at_terminal() and not yes:
        confirm(f"This deletes every copy of {deleted}, on node {nodes}.", name)
    _delete(url, name, HardDelete=not keep_files)
    say(f"{deleted} was deleted" + (", and its files were kept" if keep_files else ""))


@command.command("add-node")
@URL
@click.argument("name")
@click.argument("node", type=NODE_AS_TAG, required=False)
@click.option("--mentor", type=NODE_AS_TAG, help="The member that sends the documents to the new node.")
@SHARD
def add_node(url: str, name: str, node: str | None, mentor: str | None) -> None:
    """Copy database NAME to NODE, or to the node with the fewest databases.

    A database that names no consistency becomes strong before it gets its second copy.
    """
    with server_at(url) as client:
        keep_to(client, name)
        answer = client.call("PUT", with_query("/admin/databases/node", name=name, node=node, mentor=mentor))
        status = client.get_json(with_query(consistency.PATH, name=name))
    if promotables := names_of(answer["Topology"]["Promotables"]):
        group = describe_group(name)
        say(f"{group} is being copied to {promotables}, which becomes a member when it has all documents")
    for sentence in consistency.describe_growth(status):
        say(sentence)


@command.command("remove-node")
@URL
@click.argument("name")
@click.argument("node", type=NODE_AS_TAG)
@click.option("--keep-files", is_flag=True, help="Keep the files on that node.")
@click.option("--force", is_flag=True, help="Give up the writes that only NODE has. Another complete copy must stay.")
@click.option("--yes", "-y", is_flag=True, expose_value=False, help="Has no effect, since nothing is asked.")
@DRY_RUN
@SHARD
def remove_node(url: str, name: str, node: str, keep_files: bool, force: bool, dry_run: bool) -> None:
    """Delete the copy of database NAME on NODE, once another member has all its writes.

    The last copy is refused: only `pynori database delete` deletes a database.
    """
    with server_at(url) as client:
        nodes = _existing_nodes_of(client, name)
    if node not in nodes:
        end(exit_codes.NOT_FOUND, f"node {name_of(node)} has no copy of {describe_group(name)}")
    if nodes == [node] and split_name(name)[1] is None:
        advice = f"To delete the database, run: {format_group_command('delete', name)}"
        end(exit_codes.FAILED, f"node {name_of(node)} has the only copy of {describe_group(name)}. {advice}")
    if dry_run and _is_deletion_ignored(url, name, keep_files, node):
        show_dry_run(f"do nothing: {_describe_lock(name)}")
        return
    if dry_run:
        with server_at(url) as client:
            preview = maintenance.preview_removal(client, name, node, force, keep_files)
        show_dry_run(f"delete {describe_group(name)} on node {node}", preview["Losses"])
        return
    _delete(url, name, HardDelete=not keep_files, FromNodes=[node], Force=force, KeepDatabase=True)
    say(f"{describe_group(name)} was deleted on {name_of(node)}" + (", and its files were kept" if keep_files else ""))


@command.command("set-replication-factor")
@URL
@click.argument("name")
@click.argument("factor", type=click.IntRange(1))
@SHARD
def set_replication_factor(url: str, name: str, factor: int) -> None:
    """Set how many copies database NAME should have. `pynori cluster spread` makes those that are missing."""
    with server_at(url) as client:
        keep_to(client, name)
        is_one_group = to_lower(name) in map(to_lower, maintenance.groups_of(client))  # else the server says why not
        if is_one_group and factor < len(nodes := _nodes_of(client, name)):
            end(
                exit_codes.FAILED,
                f"{describe_group(name)} is on {len(nodes)} nodes. Remove a copy with: pynori database remove-node",
            )
        client.call("POST", with_query("/admin/databases/topology/modify", name=name), {"ReplicationFactor": factor})
    say(f"{describe_group(name)} has the replication factor {factor}")


@command.command()
@URL
@click.argument("name")
@click.argument("node", type=NODE_AS_TAG)
@SHARD
def promote(url: str, name: str, node: str) -> None:
    """Make NODE a member of database NAME now, even if it lacks documents."""
    with server_at(url) as client:
        client.request("POST", with_query("/admin/databases/promote", name=name, node=node))
    say(f"{name_of(node)} is a member of {describe_group(name)}")


@command.command()
@URL
@click.argument("name")
@click.argument("order", type=NODE_AS_TAG, nargs=-1, required=True)
@click.option("--fixed", is_flag=True, help="Restore this order when a node returns after a failure.")
@SHARD
def reorder(url: str, name: str, order: tuple[str, ...], fixed: bool) -> None:
    """Set the ORDER in which clients prefer the members of database NAME, such as: B A C."""
    with server_at(url) as client:
        path = with_query("/admin/databases/reorder", name=name)
        client.call("POST", path, {"MembersOrder": list(order), "Fixed": fixed})
    say(f"{describe_group(name)} is on {names_of(order)}")


@command.command()
@URL
@click.argument("name")
@click.option("--repair", is_flag=True, help="Replicate the items that differ again.")
@click.option(
    "--missing",
    type=click.Choice(["keep", "delete"]),
    help="With --repair: what to do with an item that some members lack and may have deleted. By default it is left.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@click.option("--dry-run", is_flag=True, help="With --repair: only list the items that differ.")
@SHARD
def verify(url: str, name: str, repair: bool, missing: str | None, as_json: bool, dry_run: bool) -> None:
    """Compare the members of database NAME, and list the items that differ.

    The database stays in use. Documents, attachments, counters, time series and revisions are compared. The exit code
    is 7 if differences remain, or if an instance was not compared.
    """
    if missing and not repair:
        raise click.UsageError("--missing requires --repair")
    if dry_run:
        repair, missing = False, None
    with server_at(url, VERIFY_WAIT_MS) as client:
        path = with_query("/admin/databases/verify", name=name, repair=to_lower(str(repair)), missing=missing)
        report = client.call("POST", path)
    if as_json:
        print_json(**report)
    else:
        show(*(f"repaired {_difference(item)}" for item in report["Repaired"]))
        show(*map(_difference, report["Differences"]))
    if problems := _remaining_problems(name, report, repair):
        end(exit_codes.PROBLEMS_FOUND, with_names("\n".join(problems)))
    counts = ", ".join(f"{count:,} items on {name_of(tag)}" for tag, count in report["Items"].items())
    repaired = f"{len(report['Repaired']):,} items were repaired" if report["Repaired"] else counts
    say(f"the members of {describe_group(name)} are equal: {repaired}")


for subcommand in (*maintenance.OF_DATABASE, consistency.command, sharding.command):
    command.add_command(subcommand)


def _difference(difference: dict[str, Any]) -> str:
    def described(versions: list[dict[str, Any]]) -> str:
        texts = (f"{'deleted ' if version['Deleted'] else ''}[{version['ChangeVector']}]" for version in versions)
        return " and ".join(texts) or "missing"

    name = "" if difference["Name"] is None else f" '{difference['Name']}'"
    states = "; ".join(f"{name_of(tag)}: {described(versions)}" for tag, versions in difference["Versions"].items())
    return f"{difference['Type']} {difference['Id']}{name}  {states}"


def _advice_for_strong(name: str, report: dict[str, Any]) -> list[str]:
    if report["Behind"]:
        command = format_group_command("consistency", name)
        return [f"node {names_of(report['Behind'])} has not caught up. To see its lag, run: {command}"]
    return [f"To replace the files of a member that differs, run: {format_group_command('repair', name, 'NODE')}"]


def _advice_for_eventual(report: dict[str, Any], has_repaired: bool) -> list[str]:
    lines = []
    if report["Behind"]:
        lines.append(f"node {names_of(report['Behind'])} has not caught up. Check its replication links first.")
    elif not has_repaired:
        lines.append("To repair them, add --repair.")
    if doubtful := sum(difference["MayBeDeleted"] for difference in report["Differences"]):
        lines.append(
            f"{doubtful:,} of them may have been deleted where they are missing. "
            "Decide with --repair --missing keep, or --repair --missing delete."
        )
    return lines


def _remaining_problems(name: str, report: dict[str, Any], has_repaired: bool) -> list[str]:
    """What is not in order after a comparison, and what to do about it."""
    lines = []
    if differences := report["Differences"]:
        lines.append(f"{len(differences):,} items differ")
        is_strong = report["IsStrong"]
        lines += _advice_for_strong(name, report) if is_strong else _advice_for_eventual(report, has_repaired)
    if report["IsPartial"]:
        lines.append("more items may differ than one run examines. Run it again after a repair.")
    return lines + [f"node {tag} was not compared: {reason}" for tag, reason in report["NotCompared"].items()]


def _describe_with_shards(client: HttpClient, name: str) -> str:
    """Return the name of a database for a message, with the number of its shards if it has any."""
    listed = client.get_json("/databases")["Databases"]
    count = next((entry.get("ShardCount") for entry in listed if to_lower(entry["Name"]) == to_lower(name)), None)
    if not count:
        return describe_group(name)
    return f"{name} (the whole database, with {'1 shard' if count == 1 else f'all {count} shards'})"


def _nodes_of(client: HttpClient, name: str) -> list[str]:
    """Return the tags of the nodes that hold a database; none if there is no such database."""
    groups = maintenance.groups_of(client).items()
    matching = [
        group
        for group_name, group in groups
        if to_lower(name) in (to_lower(group_name), split_name(to_lower(group_name))[0])
    ]
    return list(dict.fromkeys(tag for group in matching for tag in group["Status"]))


def _existing_nodes_of(client: HttpClient, name: str) -> list[str]:
    """Return the tags of the nodes that hold a database or a shard, or end the program if there is no such one."""
    keep_to(client, name)
    names = client.get_json("/databases?namesOnly=true")["Databases"]
    nodes = _nodes_of(client, name)
    if not nodes and to_lower(name) not in map(to_lower, names):
        end(exit_codes.NOT_FOUND, f"there is no {describe_group(name)}, so nothing was deleted")
    return nodes


def _is_deletion_ignored(url: str, name: str, keep_files: bool, node: str | None = None) -> bool:
    """Return whether a lock would make a deletion do nothing. End the program if the server would refuse it."""
    path = with_query(
        "/admin/databases/delete/preview", name=name, node=node, **{"keep-files": to_lower(str(keep_files))}
    )
    with server_at(url, maintenance.CALL_WAIT_MS) as client:
        return bool(client.get_json(path)["IsIgnored"])


def _describe_lock(name: str) -> str:
    return f"{describe_group(name)} has the lock mode PreventDeletesIgnore"


def _delete(url: str, name: str, **parameters: Any) -> None:
    """Send a deletion, and end the program if a lock has made the server ignore it."""
    with server_at(url, maintenance.CALL_WAIT_MS) as client:
        path = with_query("/admin/databases", name=name)  # The identity applies to the name in the query.
        answer = client.call("DELETE", path, {"DatabaseNames": [name], **parameters})
    if answer["RaftCommandIndex"] < 0:
        end(exit_codes.FAILED, f"nothing was deleted: {_describe_lock(name)}")
    say_losses(answer.get("Losses", ()))
    if not answer["PendingDeletes"]:
        return
    silent = f"node {names_of(answer['PendingDeletes'])} does not respond"
    if not parameters["HardDelete"]:
        say(f"{silent}, and will close its files when it is back")
    elif not parameters.get("FromNodes"):
        say(f"{silent}, and will delete its files when it is back")
    elif parameters.get("Force"):
        say(f"{silent}, and will remove its copy when it is back, or rename it if it may have unsent writes")
    else:
        say(f"{silent}. When it is back, it deletes its files only if the members have all its writes.")
