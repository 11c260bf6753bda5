"""Tells which nodes still have to create or remove the files of database instances, and records when this node has.

`commands/instance_files.py` describes the notes in the cluster's state that these methods read.
"""

from __future__ import annotations

from pynori.cluster.commands import instance_files, kept_files
from pynori.cluster.model import records
from pynori.cluster.state.replica import Replica
from pynori.letters import to_lower


class InstanceFiles:
    """The pending creations and removals of database files, on all nodes."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica

    # ------------------------------------------------------------ to make

    def unmade_on(self, name: str) -> list[str]:
        """The nodes that have not made the files of their new instance of a database yet."""
        return instance_files.unmade(self._replica.tables["creating"].get(to_lower(name)))

    def is_unmade(self, name: str) -> bool:
        """Whether the new instance on this node has no files yet."""
        return self._replica.node_tag in self.unmade_on(name)

    def addition(self, name: str) -> int | None:
        """Return the raft index that has added the unmade instance on this node to its database, or None."""
        return instance_files.additions(self._replica.tables["creating"].get(to_lower(name))).get(
            self._replica.node_tag
        )

    async def made(self, name: str) -> None:
        """Tell the cluster that this node has created the files of its new instance."""
        group = records.group_id(self._replica.record(name))
        fields = {"name": name, "group": group, "node": self._replica.node_tag, "addition": self.addition(name)}
        await self._replica.driver.propose("database.created", fields, 2)

    # ------------------------------------------------------------ to remove

    def deletions(self, name: str) -> dict[str, int]:
        """The nodes that have still to remove files of a deleted instance, each with the raft index of the deletion."""
        return instance_files.unremoved(self._replica.tables["deleting"].get(to_lower(name)))

    def deleted_here(self, name: str) -> str | None:
        """Return a database's name in its own spelling if this node still has to remove its files, or None."""
        if self._replica.node_tag not in self.deletions(name):
            return None
        return instance_files.folder_of(self._replica.tables["deleting"][to_lower(name)], self._replica.node_tag)

    def covered(self, name: str) -> str | None:
        """Return the change vector that other instances have of the one that was deleted here.

        The files must be kept if they hold anything beyond it. None means that they are removed in any case.
        """
        note = self._replica.tables["deleting"].get(to_lower(name)) or {}
        found: str | None = note.get("covered", {}).get(self._replica.node_tag)
        return found

    def is_forced(self, name: str) -> bool:
        """Return whether an operator has given up the unsent writes of the instance that was deleted here."""
        note = self._replica.tables["deleting"].get(to_lower(name)) or {}
        return self._replica.node_tag in note.get("forced", ())

    async def removed(self, name: str) -> None:
        """Tell the cluster that this node has removed the files of its deleted instance."""
        tag = self._replica.node_tag
        deletion = self.deletions(name).get(tag)
        if deletion is not None:
            fields = {"name": name, "node": tag, "deletion": deletion}
            await self._replica.driver.propose("database.deleted", fields, 2)

    # ------------------------------------------------------------ kept

    def kept_on(self, name: str) -> dict[str, int]:
        """Return the nodes on which a deletion has kept files of an unsharded database, each with its raft index."""
        return dict(self._replica.tables["cluster"].get(kept_files.PREFIX + name, {}))

    def has_earlier_instance(self, name: str, tag: str) -> bool:
        """Return whether a node was added to a database again, and may still run the instance that it had before."""
        return tag in self.unmade_on(name) and (tag in self.deletions(name) or tag in self.kept_on(name))

    def outdated_on(self, name: str) -> set[str]:
        """Return those nodes of `kept_on` whose files a database of that name has gone on without."""
        deletions = self.kept_on(name)
        latest = max([0, *deletions.values()])
        return {tag for tag, index in deletions.items() if index < latest}

    def kept_covered(self, name: str) -> str | None:
        """Return the change vector beyond which the kept files on this node have unsent writes, or None."""
        vectors: dict[str, str] = self._replica.tables["cluster"].get(kept_files.COVERED_PREFIX + name, {})
        return vectors.get(self._replica.node_tag)

    def kept_copies(self, name: str) -> tuple[list[str], int | None]:
        """Return the nodes that had a copy when a database was deleted with its files kept, and its epoch, if any."""
        copies = self._replica.tables["cluster"].get(kept_files.COPIES_PREFIX + name)
        return (copies["nodes"], copies["epoch"]) if copies else ([], None)

    async def forget_kept(self, name: str, deletions: dict[str, int]) -> None:
        """Tell the cluster that the files of these entries of `kept_on` are gone."""
        await self._replica.driver.propose("database.forget_files", {"name": name, "deletions": deletions})

    # ------------------------------------------------------------ to make or remove

    def noted_here(self) -> list[str]:
        """Lower-case names of the databases for which this node has still to make or remove files, or to say so."""
        tables = self._replica.tables
        deleting = [key for key in tables["deleting"] if self.deleted_here(key) is not None]
        return [key for key in tables["creating"] if self.is_unmade(key)] + deleting

    def unfinished(self) -> tuple[list[str], list[str]]:
        """Databases for which this node has still to make files, and those for which it has to remove them."""
        tables, record = self._replica.tables, self._replica.record
        creating = [str(record(key)["DatabaseName"]) for key in tables["creating"] if self.is_unmade(key)]
        return creating, [name for key in tables["deleting"] if (name := self.deleted_here(key)) is not None]
