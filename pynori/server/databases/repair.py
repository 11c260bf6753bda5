"""Replaces this node's instance of a database with a new copy from another member, after the usual hand-over."""

from __future__ import annotations

from pynori.cluster.model.hand_over import Terms
from pynori.cluster.state import ClusterState
from pynori.errors import DatabaseNotRelevant, OperationFailed, PynoriError
from pynori.runtime.reporting.commands import format_group_command
from pynori.runtime.sharding.shard_names import describe_group
from pynori.server.databases.databases import Databases


async def repair(state: ClusterState, databases: Databases, name: str, force: bool) -> tuple[str, str]:
    """Delete this node's instance of a database, and start copying it again from another member.

    Returns the tag of that member, and a description of the writes that were given up, or "". Raises OperationFailed if
    no other member has a sound copy, or the hand-over or the new copy fails.
    """
    await state.driver.read_barrier()
    tag = state.node_tag
    records = state.records
    if not records.is_here(name):
        raise DatabaseNotRelevant(f"Database '{name}' is not on node {tag}")
    survey = await databases.removal.reports.survey(name)
    name = survey.name
    sound_members = [other for other in survey.topology.members if other != tag and survey.is_sound(other)]
    if not sound_members:
        raise OperationFailed(
            f"no other member has a sound copy of {describe_group(name)} open. "
            "Start one, restore a backup, or run pynori salvage."
        )
    # The lock mode against deletion is not checked: it protects the data, which stays on the other members.
    loss = await databases.removal.remove(name, tag, Terms(keeps_factor=True, force=force))
    try:
        await databases.add_instance(name, tag, None, mentors=sound_members)
    except PynoriError as error:
        if not (records.has(name) and records.is_here(name)):  # the supervisor or another repair may have been first
            advice = f"Run: {format_group_command('add-node', name, tag)}"
            cause = error.message.rstrip(".")
            failure = OperationFailed(f"the instance is removed, but the copy has not begun: {cause}. {advice}")
            failure.is_partly_done = True
            raise failure from None
    group_topology = records.topology(name)
    return group_topology.mentor(tag) or sound_members[0], loss
