"""Reverts what a task has changed in its source: when the task is removed, and when a change has become harmful.

A change is harmful if it now makes PostgreSQL refuse the application's updates, for example after a migration. Each
change is described by an `Alteration`. That is stored before its statement runs, so the change may never have happened.
A replica identity is therefore restored only while the table still has the one that the task has set.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from pynori.cdc.catalog import Identity, Member, read_members
from pynori.cdc.publications import Publication, read_listings, read_publication, refusals
from pynori.cdc.setup import Alteration, Step, WritesRefused, identity_statement, run_step
from pynori.errors import OperationFailed, StatementFailed
from pynori.runtime.reporting import log
from pynori.sql.connections import quote_name
from pynori.sql.postgresql import Session

_INSUFFICIENT_PRIVILEGE = "42501"


class Bequest(NamedTuple):
    """An alteration that cannot be undone yet, because the task that uses `publication` needs it.

    That task inherits the alteration, and has to undo it later.
    """

    publication: str
    alteration: Alteration


def merged(earlier: Iterable[Alteration], later: Iterable[Alteration]) -> list[Alteration]:
    """Combine two lists of alterations into one for each table, whose undoing restores the state before both."""
    by_oid = {alteration.oid: alteration for alteration in earlier}
    for new in later:
        old = by_oid.get(new.oid, new)
        if not new.identity_after:
            identities = old
        elif new.identity_before == old.identity_after:
            identities = replace(old, identity_after=new.identity_after)
        else:
            identities = new
        by_oid[new.oid] = replace(identities, table=new.table, is_added=old.is_added or new.is_added)
    return list(by_oid.values())


def undo_harmful(session: Session, name: str, alterations: Sequence[Alteration]) -> None:
    """Make tables writable again that a later migration or publication has made PostgreSQL refuse to update.

    name: of the task's publication. Raises: OperationFailed.
    """
    publication = read_publication(session, name)
    added = _added_oids(publication, alterations)
    by_oid = {alteration.oid: alteration for alteration in alterations}
    members = read_members(session, {*added, *by_oid})
    listings = read_listings(session, members)
    for member in members.values():
        table_listings = listings[member.oid]
        reasons = refusals(member, member.identity, table_listings.values(), session.version)
        if member.is_partitioned or not reasons:
            continue
        # First restore the earlier replica identity, if fewer of the other publications refuse writes with that.
        restoring = []
        remaining = reasons
        if (earlier_identity := _earlier_identity(member, by_oid.get(member.oid), name in table_listings)) is not None:
            reasons_if_restored = refusals(member, earlier_identity, table_listings.values(), session.version)
            if reasons_if_restored.keys() - {name} < reasons.keys():
                restoring = [identity_statement(member, earlier_identity)]
                remaining = reasons_if_restored
        # If the task's own publication still refuses them, drop from it the entries that the task has added.
        dropped_oids = (
            [oid for oid, _ in table_listings[name].table_entries if oid in added] if name in remaining else []
        )
        added.difference_update(dropped_oids)
        if statements := [*(_drop_statement(name, members[oid]) for oid in dropped_oids), *restoring]:
            _restore_writes(session, member, next(iter(reasons.values())), "; ".join(statements))


def undo_all(
    session: Session, name: str, alterations: Sequence[Alteration], other_tasks: Collection[str]
) -> list[Bequest]:
    """Undo the alterations of a removed task, and drop its publication unless the user has made it.

    other_tasks: the publications of the other tasks that read this database. Raises: OperationFailed.
    """
    if name in other_tasks:
        return [Bequest(name, alteration) for alteration in alterations]
    publication = read_publication(session, name)
    added = _added_oids(publication, alterations)
    members = read_members(session, {alteration.oid for alteration in alterations})
    published = added | {oid for oid, by_name in read_listings(session, members).items() if name in by_name}
    if publication is not None and publication.is_marked:
        _run_if_allowed(session, Step(f"DROP PUBLICATION IF EXISTS {quote_name('postgresql', name)}"))
    else:
        for oid in added.intersection(members):
            _run_if_allowed(session, Step(_drop_statement(name, members[oid])))
    listings = read_listings(session, members)
    bequests = []
    for alteration in alterations:
        member = members.get(alteration.oid)
        if (
            member is None
            or (earlier_identity := _earlier_identity(member, alteration, member.oid in published)) is None
        ):
            continue
        table_listings = listings[member.oid].values()
        refusing = refusals(member, member.identity, table_listings, session.version).keys()
        refusing_if_restored = refusals(member, earlier_identity, table_listings, session.version).keys()
        readers = {listing.publication for listing in table_listings if listing.needs_identity}
        heirs = readers.intersection(other_tasks)
        newer_readers = readers.difference([name, *alteration.publications])
        if refusing_if_restored < refusing:  # The earlier identity lets more writes through.
            _run_if_allowed(session, Step(identity_statement(member, earlier_identity)))
        elif heirs or newer_readers or refusing_if_restored:  # Others may depend on the present identity, so it stays.
            bequests += [Bequest(heir, replace(alteration, is_added=False)) for heir in sorted(heirs)]
        else:
            _run_if_allowed(session, Step(identity_statement(member, earlier_identity), members=[member]))
    return bequests


def _added_oids(publication: Publication | None, alterations: Sequence[Alteration]) -> set[int]:
    """Return the oids of the tables that are in the publication because the task has added them."""
    if publication is None:
        return set()
    if publication.is_marked:
        return set(publication.table_oids)
    return {alteration.oid for alteration in alterations if alteration.is_added}.intersection(publication.table_oids)


def _earlier_identity(member: Member, alteration: Alteration | None, is_published: bool) -> Identity | None:
    """Return the replica identity that a table had before the task changed it, or None if the task has not.

    The oid alone does not identify the table, since on another server it may be that of any table. So the table must
    also have the recorded name, or be in the task's publication (`is_published`).
    """
    if alteration is None or not alteration.identity_after or not (is_published or member.title == alteration.table):
        return None
    has_lost_index = member.identity.has_lost_index and alteration.identity_after.startswith("USING INDEX")
    if member.identity.clause != alteration.identity_after and not has_lost_index:
        return None
    choices = {identity.clause: identity for identity in (Identity("NOTHING"), *member.indexes)}
    return choices.get(alteration.identity_before, member.default_identity)


def _drop_statement(publication: str, member: Member) -> str:
    return f"ALTER PUBLICATION {quote_name('postgresql', publication)} DROP TABLE ONLY {member.sql_name}"


def _restore_writes(session: Session, member: Member, reason: str, statement: str) -> None:
    """Run a statement that makes a table writable again, and log why. Raises: OperationFailed."""
    harm = f"PostgreSQL refuses the application's updates and deletes of '{member.title}', because {reason}"
    try:
        run_step(session, Step(statement))
    except OperationFailed as error:
        raise OperationFailed(f"{harm}. The task {error}") from None
    log.warn("cdc", f"{harm}. A CDC sink has therefore run `{statement}`.")


def _run_if_allowed(session: Session, step: Step) -> None:
    """Run a step, but only log a warning if the user lacks the privilege or the step would block writes.

    Such a change is left to an administrator. Other failures, such as a lock timeout, are raised to be retried.
    """
    try:
        run_step(session, step)
    except (StatementFailed, WritesRefused) as error:
        if isinstance(error, StatementFailed) and error.sqlstate != _INSUFFICIENT_PRIVILEGE:
            raise
        log.warn("cdc", f"a change that a removed CDC sink needed stays in its source: {error}")
