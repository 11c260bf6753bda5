"""A change of the catalog goes through the log as one entry, and concurrent changes do not undo each other."""

import asyncio

import msgspec
import pytest

from pynori.documents.catalog import Catalog, CatalogChange, change_adding
from pynori.documents.unique_rules import UniqueRule
from pynori.errors import InvalidArgument
from pynori.parts.catalog import CatalogReader, catalog_of, changed_catalog
from pynori.server.parts import unique_rules
from pynori.server.parts.catalog import apply_change
from pynori.upgrade.parts import index_of_rule
from tests.cluster.cluster_of_nodes import run
from tests.cluster.test_unfilled_instances import api_of
from tests.waiting import until

RULES = [UniqueRule(f"Rows{number:03}", (("email",),)) for number in range(100)]


async def create(node, **fields):
    record = {"Disabled": True, "Topology": {"Members": ["A"]}, **fields}
    await api_of(node).json("PUT", "/admin/databases?name=db", record, 201)


def test_a_proposal_does_not_grow_with_the_catalog(tmp_path, monkeypatch):
    async def steps(cluster):
        node = await cluster.add()
        await create(node)
        driver_class = type(node.state.driver)
        propose = driver_class.propose
        sizes = []

        async def note_size(driver, name, fields, *rest):
            sizes.append(len(msgspec.json.encode(fields)))
            return await propose(driver, name, fields, *rest)

        monkeypatch.setattr(driver_class, "propose", note_size)
        for rule in reversed(RULES):
            await apply_change(node.state.records, "db", change_adding(rule))
        assert catalog_of(node.state.records.shared("db")).rules == RULES
        assert len(sizes) >= len(RULES)
        assert max(sizes) < 500

    run(tmp_path, steps)


def test_two_nodes_that_change_one_entry_keep_both_changes(tmp_path):
    async def steps(cluster):
        nodes = await cluster.of(2)
        await create(nodes[0])
        await nodes[1].state.driver.read_barrier()
        rules = [UniqueRule("Users", ((field,),)) for field in ("email", "login")]
        changes = [
            apply_change(node.state.records, "db", change_adding(rule)) for node, rule in zip(nodes, rules, strict=True)
        ]
        await asyncio.gather(*changes)
        for node in nodes:
            assert set(catalog_of(await node.state.records.read_latest("db")).rules) == set(rules)

    run(tmp_path, steps)


def test_a_rule_that_is_still_stored_as_an_index_can_be_removed(tmp_path):
    async def steps(cluster):
        node = await cluster.add()
        removed, kept = RULES[:2]
        await create(node, Indexes={rule.name: index_of_rule(rule) for rule in (removed, kept)})
        await apply_change(node.state.records, "db", CatalogChange(removed.collection, removed=(removed.name,)))
        assert catalog_of(node.state.records.shared("db")).rules == [kept]

    run(tmp_path, steps)


def test_many_changes_of_the_rules_lead_to_a_checkpoint(tmp_path, monkeypatch):
    monkeypatch.setattr(unique_rules, "_RULES_PER_CHECKPOINT", 1 + 2 + 3)

    async def steps(cluster):
        node = await cluster.add()
        await create(node, Disabled=False)
        api = api_of(node)

        async def declare(rule):
            await api.json(
                "POST", "/databases/db/admin/catalog", msgspec.json.decode(msgspec.json.encode(change_adding(rule)))
            )

        async def checkpoint_count():
            (database,) = (await api.json("GET", "/admin/monitoring/storage"))["Databases"]
            return database["Checkpoints"]

        await declare(RULES[0])
        await declare(RULES[1])
        assert await checkpoint_count() == 0
        await declare(RULES[2])
        await until(checkpoint_count)

    run(tmp_path, steps)


@pytest.mark.parametrize(
    "change",
    [
        change_adding(RULES[0]),
        CatalogChange("ROWS001", passed=(RULES[1].name,)),
        CatalogChange("Rows001", removed=(RULES[1].name,)),
    ],
)
def test_a_change_of_a_stored_catalog_keeps_the_objects_of_other_entries(change):
    catalog = Catalog().with_all(RULES[1:3], are_checked=False)
    stored = catalog.to_json()
    changed = changed_catalog(stored, msgspec.to_builtins(change), CatalogReader())
    assert changed == catalog.after(change).to_json()
    assert list(changed["Collections"]) == sorted(changed["Collections"])
    assert changed["Collections"]["rows002"] is stored["Collections"]["rows002"]
    assert stored == catalog.to_json()


def test_a_reader_converts_only_the_replaced_entries_and_still_refuses_malformed_ones():
    stored = Catalog().with_all(RULES[:3], are_checked=True).to_json()
    reader = CatalogReader()
    before = reader.read(stored)
    entries = {"rows000": stored["Collections"]["rows000"], "rows001": {"Unchecked": ["name"]}}
    changed = {**stored, "Collections": entries}
    for malformed in ({**changed, "Format": 2}, {**changed, "Collections": {**entries, "other": None}}):
        with pytest.raises(InvalidArgument):
            reader.read(malformed)
    after = reader.read(changed)
    assert after == Catalog.of(changed)
    assert after.entry("Rows000") is before.entry("Rows000")
    assert reader.read(None) == Catalog()
