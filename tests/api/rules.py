"""Gives a database unique rules in ways that `unique=` does not."""

import pynori
from pynori.api.unique import rule_of
from pynori.documents.catalog import FIELD, Catalog, CatalogChange
from pynori.documents.unique_rules import UniqueRule


def force_rule(db: pynori.Database, rule: UniqueRule) -> None:
    """Store a rule without checking the stored documents, as an earlier release or a replica may have left it."""
    db.backend.change_catalog(CatalogChange(rule.collection, rules=(rule,), passed=(rule.name,)))


def with_forced_rules(db: pynori.Database, *arguments, unique) -> pynori.Collection:
    """Do what `db.collection(*arguments, unique=unique)` does, even over duplicates."""
    for entry in unique:
        force_rule(db, rule_of(db.collection(*arguments).documents, entry))
    return db.collection(*arguments, unique=unique)


def record_with(*rules: UniqueRule) -> dict:
    return {FIELD: Catalog().with_all(rules, are_checked=True).to_json()}
