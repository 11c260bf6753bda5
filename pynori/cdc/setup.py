"""Plans and makes the changes that a task needs in its source: a publication, its tables, and replica identities.

No change may keep the application from writing. The plan has only statements that `publications.refusals` allows, and
each is committed only after PostgreSQL has accepted an UPDATE and a DELETE of the tables that it concerns.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import msgspec

from pynori.cdc.catalog import FULL, Identity, Member
from pynori.cdc.mapping import MappedTable, sql_names
from pynori.cdc.publications import (
    GENERATED_COLUMNS_VERSION,
    MARK,
    Listing,
    read_listings,
    read_publication,
    read_row_filters,
    refusals,
)
from pynori.errors import OperationFailed, StatementFailed
from pynori.sql.connections import quote_name
from pynori.sql.postgresql import Session

_LOCK_TIMEOUT = "SET LOCAL lock_timeout = '2s'"  # the application's statements queue behind one that waits for a lock
_SEND_GENERATED = "publish_generated_columns = stored"
# A column that this user may update, in a table from which it may delete. Policies would make the trial an error.
_WRITABLE_COLUMN = """
SELECT attname FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped
AND has_table_privilege(attrelid, 'UPDATE') AND has_table_privilege(attrelid, 'DELETE')
AND NOT row_security_active(attrelid) LIMIT 1
"""


class Alteration(msgspec.Struct, rename="pascal", frozen=True):
    """What a task has changed of one table, so that it can be undone. FORMAT.md describes the fields."""

    oid: int
    table: str
    is_added: bool = False
    identity_before: str = ""
    identity_after: str = ""
    publications: tuple[str, ...] = ()


class WritesRefused(OperationFailed):
    """A statement was rolled back, because PostgreSQL refused to update a table after it."""

    code = "source_writes_refused"


@dataclass(slots=True)
class Step:
    """One statement to run on the source, with the `alteration` to record so that it can be undone."""

    statement: str
    roots: set[MappedTable] = field(default_factory=set)  # whose changes are not captured without it
    members: Sequence[Member] = ()  # the tables that have to stay writable
    alteration: Alteration | None = None


@dataclass(slots=True)
class Setup:
    steps: list[Step] = field(default_factory=list)
    creates_publication: bool = False


def plan_setup(session: Session, roots: Sequence[MappedTable], publication: str) -> Setup:
    """Return what the source lacks. It changes nothing. Raises: OperationFailed, if no harmless change is enough."""
    return _Planner(session, roots, publication).plan()


def run_step(session: Session, step: Step) -> None:
    """Run a step in a transaction of its own. Raises: OperationFailed, with the statement for an administrator."""
    shown = step.statement.partition("; COMMENT ON")[0]
    session.query(f"BEGIN; {_LOCK_TIMEOUT}")
    try:
        session.query(step.statement)
        for member in step.members:
            _try_writes(session, member)
    except StatementFailed as error:
        session.query("ROLLBACK")
        if error.sqlstate in ("42P10", "55000"):  # the two codes with which it rejects a replica identity
            raise WritesRefused(f"`{shown}` would keep the application from writing: {error}") from None
        failure = StatementFailed(f"cannot run `{shown}`: {error}")
        failure.sqlstate = error.sqlstate
        raise failure from None
    session.query("COMMIT")


def identity_statement(member: Member, identity: Identity) -> str:
    return f"ALTER TABLE {member.sql_name} REPLICA IDENTITY {identity.clause}"


def _try_writes(session: Session, member: Member) -> None:
    """Check that PostgreSQL still accepts an UPDATE and a DELETE on a table. Raises: StatementFailed.

    EXPLAIN makes PostgreSQL check the replica identity, but touches no row and fires no trigger. The rollback releases
    the locks at once, since those of thousands of partitions would be too many.
    """
    if not member.is_partitioned and (column := session.value(_WRITABLE_COLUMN, str(member.oid))):
        session.query(
            f"SAVEPOINT trial; EXPLAIN UPDATE ONLY {member.sql_name} SET {sql_names([column])} = DEFAULT; "
            f"EXPLAIN DELETE FROM ONLY {member.sql_name}; ROLLBACK TO trial; RELEASE trial"
        )


class _Planner:
    """Compares the source's publication and replica identities with what the mapped tables need."""

    def __init__(self, session: Session, roots: Sequence[MappedTable], publication: str) -> None:
        self._version = session.version
        self._roots = roots
        self._name = publication
        self._sql_name = quote_name("postgresql", publication)
        self._tables_by_member: dict[
            Member, list[MappedTable]
        ] = {}  # The mapped tables that have rows in each physical table.
        for table in (table for root in roots for table in root.walk()):
            for member in table.source.members:
                self._tables_by_member.setdefault(member, []).append(table)
        self._publication = read_publication(session, publication)
        self._row_filters = read_row_filters(session, publication)
        self._listings = read_listings(session, (member.oid for member in self._tables_by_member))
        # A publication of the task's own is told to send generated columns where that is possible.
        is_own = self._publication is None or self._publication.is_marked
        self._may_send_generated = is_own and self._version >= GENERATED_COLUMNS_VERSION

    def plan(self) -> Setup:
        """Return the steps in the order in which they must run.

        Replica identities are set before tables are added, since PostgreSQL refuses to update a published table that
        has none.
        """
        if self._publication is not None and not self._publication.is_complete:
            raise OperationFailed(f"the publication {self._sql_name} must publish insert, update, delete and truncate")
        additions = self._additions()
        identities = [step for member in self._tables_by_member if (step := self._identity_step(member))]
        steps = [*identities, *additions]
        has_generated = any(member.stored_columns for step in steps for member in step.members)
        if self._publication is None:
            options = "publish_via_partition_root = true" + (f", {_SEND_GENERATED}" if self._may_send_generated else "")
            create = f"CREATE PUBLICATION {self._sql_name} WITH ({options})"
            steps.insert(0, Step(f"{create}; COMMENT ON PUBLICATION {self._sql_name} IS '{MARK}'", set(self._roots)))
        elif has_generated and self._may_send_generated and not self._publication.sends_generated:
            steps.insert(0, Step(f"ALTER PUBLICATION {self._sql_name} SET ({_SEND_GENERATED})"))
        return Setup(steps, creates_publication=self._publication is None)

    def _additions(self) -> list[Step]:
        """Return the steps that add the missing tables to the publication. Raises: OperationFailed."""
        steps = []
        for member, tables in self._tables_by_member.items():
            tables_by_its_name = [table for table in tables if member in table.source.published_members]
            if not tables_by_its_name:
                continue
            if self._row_filters.get((member.schema, member.name)):  # the load would have rows whose changes never come
                raise OperationFailed(
                    f"the publication {self._sql_name} must not have a row filter for '{member.title}'"
                )
            if (member.schema, member.name) in self._row_filters:  # It is published already, without a filter.
                continue
            if self._name in self._listings[member.oid] or len(tables_by_its_name) < len(tables):
                raise OperationFailed(
                    f"the publication {self._sql_name} does not send the changes of '{member.title}' under that name. "
                    "A partitioned table needs publish_via_partition_root, and its partitions another publication."
                )
            statement = f"ALTER PUBLICATION {self._sql_name} ADD TABLE ONLY {member.sql_name}"
            members = tables_by_its_name[0].source.members if member.is_partitioned else [member]
            alteration = Alteration(member.oid, member.title, is_added=True)
            steps.append(Step(statement, {table.root for table in tables}, members, alteration))
        return steps

    def _identity_step(self, member: Member) -> Step | None:
        """Return the step that gives a table a replica identity with all its key columns, or None if it has one.

        FULL is preferred to an index, because it cannot be dropped, and no other subscriber can miss a column in it.
        """
        tables = self._tables_by_member[member]
        needed = list(dict.fromkeys(column for table in tables for column in table.place_columns))
        current = member.identity
        if current.covers(needed):
            self._check_identity(member, needed)
            return None
        indexes = [index for index in member.indexes if index.covers([*needed, *current.columns])]
        for identity in (FULL, *indexes):
            if not self._refusals(member, identity):
                others = tuple(self._listings[member.oid])
                alteration = Alteration(
                    member.oid,
                    member.title,
                    identity_before=current.clause,
                    identity_after=identity.clause,
                    publications=others,
                )
                roots = {table.root for table in tables if not current.covers(table.place_columns)}
                return Step(identity_statement(member, identity), roots, [member], alteration)
        reason = next(iter(self._refusals(member, FULL).values()))
        columns = sql_names(list(dict.fromkeys([*current.columns, *needed])))
        raise OperationFailed(
            f"the replica identity of '{member.title}' must have the columns {columns}. With REPLICA IDENTITY FULL, "
            f"PostgreSQL would refuse the application's updates and deletes, because {reason}. Remove that "
            "cause, or create a unique index on these columns. They must be NOT NULL, and in every column list."
        )

    def _check_identity(self, member: Member, needed: Sequence[str]) -> None:
        """Raise OperationFailed if PostgreSQL refuses updates under the table's present replica identity.

        A refusal that is due to another publication counts only if the identity is there for this task's sake.
        """
        reasons = self._refusals(member, member.identity)
        is_for_task = not member.default_identity.covers(needed)
        reason = reasons.get(self._name) or (next(iter(reasons.values()), "") if is_for_task else "")
        if reason and not member.is_partitioned:
            raise OperationFailed(
                f"PostgreSQL refuses updates and deletes of '{member.title}' with REPLICA IDENTITY "
                f"{member.identity.clause} if {reason}. Change the publication, or set another replica identity. "
                f"The task needs one with the columns {sql_names(needed)}."
            )

    def _refusals(self, member: Member, identity: Identity) -> Mapping[str, str]:
        """Return the result of `refusals` as it would be once the task's publication includes the table."""
        listings = dict(self._listings[member.oid])
        sends_generated = self._may_send_generated or bool(self._publication and self._publication.sends_generated)
        task_listing = listings.get(self._name, Listing(self._name))
        listings[self._name] = msgspec.structs.replace(task_listing, sends_generated=sends_generated)
        return refusals(member, identity, listings.values(), self._version)
