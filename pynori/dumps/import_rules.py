"""Imports the catalog and the schemas of a dump, or those that JSON lines carry (`documents/export/rules.py`).

A new unique rule is put in force, then checked against the documents, and taken back if they break it, as when a
program declares it (`documents/CATALOG.md`). Everything here runs on the event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Any

from msgspec.structs import replace

from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog, CatalogChange, DeclaredIndex
from pynori.documents.export.rules import SCHEMAS, VALIDATORS, RulesOrder
from pynori.documents.unique_rules import UniqueRule
from pynori.dumps.catalog import CatalogTarget
from pynori.dumps.histories import refuse_other_histories
from pynori.dumps.merging import disable_one_by_one, replaced_rules
from pynori.errors import Conflict, Forbidden, InvalidArgument
from pynori.importer.cover import Cover
from pynori.importer.duplicates import find_duplicate
from pynori.importer.rules import WITHOUT_RULES
from pynori.letters import to_lower
from pynori.parts.catalog import catalog_of, checked_catalog
from pynori.parts.schemas import checked_schemas
from pynori.text.filters import lower


async def put_checked_catalog(target: CatalogTarget, given: Mapping[str, Any]) -> list[str]:
    """Merge a catalog into the target's, without the unique rules that the documents break. Return why, for each."""
    before = catalog_of(await target.stored_record())
    imported = Catalog.of(checked_catalog(given)).completed_for(before)
    failures: dict[UniqueRule, str] = {}
    for rule in _new_rules(before, imported):
        stored = before.entry(rule.collection).stored_form(rule)
        # A rule never forgets, so what would fail its check must not reach it.
        if stored is not None and (failure := await _check(target, stored.widened_by(rule))):
            failures[rule] = failure
    entries = {}
    for key, entry in imported.collections.items():
        rules = tuple(rule for rule in entry.rules if rule not in failures)
        entries[key] = replace(entry, rules=rules, unchecked=tuple(rule.name for rule in rules))
    accepted = Catalog(collections=entries)
    await target.put_record_part(CATALOG, accepted.to_json())
    after = catalog_of(await target.stored_record())
    for rule in accepted.rules:
        entry = after.entry(rule.collection)
        stored = entry.stored_form(rule)
        if stored is None or stored.name not in entry.unchecked:
            continue
        await target.wait_for_rule(stored)
        if failure := await _check(target, stored):
            failures[rule] = failure
            if before.entry(rule.collection).stored_form(rule) is None:  # Only who has added a rule takes it back.
                await target.change_catalog(CatalogChange(rule.collection, failed=(stored.name,)))
        else:
            await target.change_catalog(CatalogChange(rule.collection, passed=(stored.name,)))
    return list(failures.values())


def broken_rules_error(failures: list[str]) -> Conflict:
    """Return the error that ends an import for the result of `put_checked_catalog`."""
    others = f" The same holds for {len(failures) - 1} more of the rules." if len(failures) > 1 else ""
    return Conflict(
        f"{failures[0]}.{others} Everything else was imported. List all such documents with "
        "Collection.duplicates(on=...) in Python, change or delete the extra ones, and import the file again."
    )


def _new_rules(stored: Catalog, imported: Catalog) -> list[UniqueRule]:
    return [rule for rule in imported.rules if not stored.entry(rule.collection).has(rule)]


def _has_index(catalog: Catalog, index: DeclaredIndex) -> bool:
    return catalog.entry(index.collection).has(index)


async def _check(target: CatalogTarget, rule: UniqueRule) -> str:
    """Return why the target's documents break a rule, or "" if they do not."""
    ids = await target.scan(rule.collection, partial(find_duplicate, rule, cover=Cover(target.database.options.key)))
    if ids is None:
        return ""
    return (
        f"the unique rule '{rule.name}' cannot be imported, because the documents '{ids[0]}' and '{ids[1]}' have the "
        "same value"
    )


async def import_carried_rules(target: CatalogTarget, order: RulesOrder, *, is_admin: bool) -> list[UniqueRule]:
    """Carry out the order of an import of JSON lines, and return the unique rules that the target lacked.

    Raises Forbidden, Conflict or InvalidArgument if the rules are refused.
    """
    if order.arrivals:
        await refuse_other_histories(target, order.arrivals)
    record = order.rules.to_record()
    stored_record = await target.stored_record()
    stored = catalog_of(stored_record)
    imported = order.rules.catalog.completed_for(stored)
    new_rules = _new_rules(stored, imported)
    try:
        lacking = await _lacking_parts(record, stored_record)
        lacks_declarations = new_rules or not all(_has_index(stored, index) for index in imported.indexes)
        if not is_admin and (lacks_declarations or SCHEMAS in lacking):
            raise Forbidden(
                "the file has unique rules, indexes or schemas that the database lacks, and only a database admin may "
                f"import them. {WITHOUT_RULES}"
            )
        if lacking:
            await target.refuse_rules(new_rules)
    except InvalidArgument as error:
        raise InvalidArgument(
            f"the file's rules cannot be imported: {str(error).rstrip('.')}. {WITHOUT_RULES}"
        ) from None
    if not order.replaces:
        await _refuse_clashes(target, order, lacking, new_rules if order.is_dry_run else [])
    if order.is_dry_run:
        return new_rules
    if SCHEMAS in lacking:
        await target.put_record_part(SCHEMAS, lacking[SCHEMAS])
    if CATALOG in record and is_admin:  # This also checks a rule that an interrupted import has left unchecked.
        if failures := await put_checked_catalog(target, record[CATALOG]):
            raise broken_rules_error(failures)
    elif CATALOG in lacking:
        await target.put_record_part(CATALOG, lacking[CATALOG])
    return new_rules


async def _lacking_parts(record: Mapping[str, Any], stored_record: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a record that would change the stored one. Raises InvalidArgument if they cannot."""
    lacking = {}
    if CATALOG in record:
        stored = catalog_of(stored_record)
        if stored.merged(Catalog.of(checked_catalog(record[CATALOG]))) != stored:
            lacking[CATALOG] = record[CATALOG]
    if SCHEMAS in record:
        schemas = await asyncio.to_thread(checked_schemas, record[SCHEMAS])
        stored_schemas = stored_record.get(SCHEMAS) or {}
        stored_names = set(map(to_lower, stored_schemas.get(VALIDATORS) or ()))
        has_all = stored_names.issuperset(map(to_lower, schemas[VALIDATORS]))
        if not has_all or not _has_same_schemas(stored_schemas, schemas):
            lacking[SCHEMAS] = schemas
    return lacking


def _has_same_schemas(stored: Mapping[str, Any], imported: Mapping[str, Any]) -> bool:
    return not replaced_rules(SCHEMAS, disable_one_by_one(stored), imported)


async def _refuse_clashes(
    target: CatalogTarget, order: RulesOrder, lacking: Mapping[str, Any], new_rules: list[UniqueRule]
) -> None:
    """Raise Conflict for what `clashes.py` refuses in a dump: another schema, or a new rule for own documents."""
    clashes = await target.replaced_rules(SCHEMAS, lacking[SCHEMAS]) if SCHEMAS in lacking else []
    clashes = [f"it would replace {clash}" for clash in clashes]
    for rule in new_rules:
        if await target.has_more_than(rule.collection, order.known_counts.get(lower(rule.collection), 0)):
            clashes.append(f"documents that the file does not have may break its new unique rule '{rule.name}'")
    if clashes:
        raise Conflict(
            f"the file's rules differ from the database's: {clashes[0]}. Use --replace or --merge to let the file win. "
            f"{WITHOUT_RULES}"
        )
