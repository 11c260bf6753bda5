"""Receives the keys of encrypted databases from operators, and distributes them to the nodes that need them.

A key never enters the cluster's log, but is sent directly from node to node. To find out who has which key, nodes
exchange *check values*, which identify a key without revealing it.

All instances of a database have the same key, so any of them can continue its backups. Every node holds the cluster's
state, with the values and definitions of all databases, and therefore needs a master key.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from pynori_core.storage import Env

from pynori.cluster.model import database_topology, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record, check_name, is_encrypted
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.state import ClusterState
from pynori.cluster.state.questions import ask_node, serve_question
from pynori.errors import AlreadyExists, InvalidArgument, PynoriError, Unavailable, WrongKey, with_our_errors
from pynori.letters import to_lower
from pynori.runtime.files.folder_names import owner_of
from pynori.runtime.net.channel import Channel
from pynori.runtime.net.sockets import only_nodes
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.security.key_ring import KeyRing
from pynori.security.keys import Key, check_value
from pynori.server.databases.files import no_key
from pynori.server.databases.instances import Instances
from pynori.server.databases.open_databases import OpenDatabases
from pynori.server.security.master_key import SETTINGS

OPERATION = "keys"
Survey = dict[str, str]  # by the tag of each node that has answered: the check value of its key, "" without one


class DatabaseKeys:
    """The keys of one node. Belongs to one event loop."""

    def __init__(self, databases: OpenDatabases, instances: Instances, state: ClusterState) -> None:
        self._databases = databases
        self._instances = instances
        self._state = state
        self._tasks = Tasks()

    async def close(self) -> None:
        await self._tasks.finish()

    # ------------------------------------------------------------ this node

    def ring(self) -> KeyRing:
        """Return this node's key ring. Raises InvalidArgument if this node cannot hold encrypted databases."""
        if self._state.tls is None:
            raise InvalidArgument("an encrypted database needs a secured server. Set Security.Certificate.Path.")
        if self._databases.files.ring is None:
            raise InvalidArgument(f"an encrypted database needs a master key on every node. Set {SETTINGS}.")
        return self._databases.files.ring

    def problems(self) -> list[Problem]:
        if self._databases.files.ring is None and self._any_is_encrypted():
            text = f"this node stores the cluster's state of encrypted databases unencrypted. Set {SETTINGS}."
            return [Problem("master-key", text)]
        return []

    def _any_is_encrypted(self) -> bool:
        return any(map(is_encrypted, self._state.tables["records"].values()))

    async def put(self, name: str, key: Key, overwrite: bool = False) -> None:
        """Keep a key, and open the database if it has waited for it. Raises: InvalidArgument, AlreadyExists."""
        ring = self.ring()
        records = self._state.records
        databases = self._databases
        async with databases.turn(check_name(name)):
            if records.has(name):
                name = records.shared(name)["DatabaseName"]
                if not records.is_encrypted(name):
                    raise InvalidArgument(f"database '{name}' exists and is not encrypted, so it cannot have a key")
            if ring.get(name) == key:
                return
            if ring.get(name) is not None and not overwrite:
                raise AlreadyExists(f"database '{name}' has another key. Pass overwrite=true to replace it.")
            if any(to_lower(plain_name(opened.name)) == to_lower(name) for opened in databases.open_databases()):
                raise WrongKey(f"database '{name}' is open with its key. To change it, back up and restore.")
            await self.keep(name, key)
            _, failure = databases.look_up(to_lower(name))
            if self._instances.is_wanted(name) and failure and not databases.is_closing:
                databases.forget_failure(name)
                await self._instances.open(name)

    async def keep(self, name: str, key: Key) -> None:
        """Store a key. Raises WrongKey if existing files of that name cannot be opened with it.

        The caller must hold the turn of the name.
        """
        for path in self._databases.files.folders_named(name):
            await asyncio.to_thread(_try_key, path, key)
        await asyncio.to_thread(self.ring().put, name, key)

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Open the channel on which another node asks for a check value, delivers a key, or has it sent to others."""
        return serve_question(partial(self._respond, hello), self._tasks, "a request for a key", error_field="error")

    async def _respond(self, hello: dict[str, Any]) -> dict[str, Any]:
        """Store or pass on a key if the request says so, and return the check value of the key that is here then."""
        name = str(hello.get("database"))
        if "key" in hello:
            await self.put(name, Key(hello["key"]), hello.get("overwrite") is True)
        elif "send_to" in hello and (key := self.ring().get(name)) is not None:
            await self.distribute(name, key, [str(tag) for tag in hello["send_to"]])
        return {"check": check_value(self.ring().get(name))}

    # ------------------------------------------------------------ the cluster

    async def distribute(self, name: str, key: Key, tags: Sequence[str], overwrite: bool = False) -> None:
        """Send a key to the nodes `tags`, one after the other.

        Raises InvalidArgument or Unavailable if a node fails. The nodes before it then already have the key.
        """
        self.ring()  # This raises if the node cannot hold encrypted databases.
        for tag in tags:
            if tag != self._state.node_tag and tag not in topology.nodes(self._state.topology):
                raise InvalidArgument(f"there is no node '{tag[:20]}' in the cluster")
        for tag in tags:
            await self._ask(tag, {"database": name, "key": key.text(), "overwrite": overwrite})

    async def placed(self, record: Record, replication_factor: int) -> Record:
        """Choose the nodes of a new encrypted database, supply them with its key, and return the record with them.

        Nodes that already have the key are preferred. Raises the same errors as `supply`.
        """
        name = record["DatabaseName"]
        requested = Topology.of_record(record)
        records = self._state.records
        self.ring()  # This raises if the node cannot hold encrypted databases.
        database_topology.check_stays(requested)
        await self._state.found()
        survey = await self.survey(name)
        nodes = sorted(topology.nodes(self._state.topology), key=lambda tag: tag != self._state.node_tag)
        holders = [tag for tag in nodes if survey.get(tag)]
        preferred = holders if len(holders) >= max(replication_factor, 1) else survey
        members = database_topology.place(
            replication_factor, database_topology.named_members(requested), nodes, set(nodes) - set(preferred),
            [records.topology(other_name) for other_name in records.names()],
        )  # fmt: skip
        await self.supply(name, members, survey)
        return database_topology.in_record(record, database_topology.with_members(requested, members))

    async def supply(self, name: str, tags: Sequence[str], survey: Survey) -> None:
        """Make sure that all the nodes `tags` have the key of a database.

        The key is sent by this node if it has the key, and otherwise by one of those nodes. Raises Unavailable if a
        node has not responded to the survey, WrongKey if the keys differ or nobody has one, and InvalidArgument if a
        node refuses.
        """
        if silent := [tag for tag in tags if tag not in survey]:
            raise Unavailable(f"node {silent[0]} does not respond, so it cannot get the key of database '{name}'")
        key = self.ring().get(name)
        lacking = [tag for tag in tags if not survey[tag]]
        # This node's own key matters only if some node has to be sent one.
        involved = [*tags, self._state.node_tag] if lacking else tags
        holders = {tag for tag in involved if survey[tag]}
        if len({survey[tag] for tag in holders}) > 1:
            raise WrongKey(f"the nodes {', '.join(sorted(holders))} have different keys for database '{name}'")
        if lacking and key is not None:
            await self.distribute(name, key, lacking)
        elif lacking and holders:
            await self._ask(min(holders), {"database": name, "send_to": lacking})
        elif lacking:
            raise no_key(name, lacking[0])

    async def survey(self, name: str) -> Survey:
        """Ask all nodes for the check value of a database's key. Raises InvalidArgument if one has no master key."""
        check_values: Survey = {self._state.node_tag: check_value(self.ring().get(name))}
        tags = [tag for tag in topology.nodes(self._state.topology) if tag not in check_values]
        responses = await asyncio.gather(*(self._ask(tag, {"database": name}) for tag in tags), return_exceptions=True)
        for tag, response in zip(tags, responses, strict=True):
            if isinstance(response, str):
                check_values[tag] = response
            elif isinstance(response, InvalidArgument) or not isinstance(response, PynoriError):
                raise response
        return check_values

    async def is_on(self, tag: str, name: str) -> bool:
        """Return whether a node has a key for a database. Raises InvalidArgument or Unavailable."""
        return bool(await self._ask(tag, {"database": name}))

    async def admit(self, url: str) -> None:
        """Check a node that is about to join. Raises InvalidArgument if it needs a master key and has none."""
        if self._any_is_encrypted():
            _check_value_in(await ask_node(url, OPERATION, {"database": ""}, self._state.tls), url)

    async def _ask(self, tag: str, hello: dict[str, Any]) -> str:
        """Send a request to a node, which may be this one, and return the check value of the key that it has then."""
        if tag == self._state.node_tag:
            try:
                response = await self._respond(hello)
            except PynoriError as error:
                response = {"error": error.message}  # as another node would send it
            return _check_value_in(response, tag)
        assert self._state.tls is not None
        url = topology.nodes(self._state.topology)[tag]["url"]
        return _check_value_in(await ask_node(url, OPERATION, hello, only_nodes(self._state.tls)), tag)


def _check_value_in(response: dict[str, Any], node: str) -> str:
    """Return the check value in a node's response, or raise the error that the node has sent instead."""
    if "check" not in response:
        raise InvalidArgument(f"Node {node}: {response.get('error')}")
    return str(response["check"])


def _try_key(path: Path, key: Key) -> None:
    """Open a folder read-only to test a key. Raises WrongKey or StorageFailed."""
    try:
        with_our_errors(Env.open)(path, read_only=True, key=key).close()
    except WrongKey as error:
        raise WrongKey(f"the key does not match the folder of database '{owner_of(path.name)}': {error}") from None
