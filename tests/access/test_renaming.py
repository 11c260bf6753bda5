"""A user who may not change the rules of a collection is refused before a rename changes anything."""

import pytest

from pynori.errors import Forbidden
from tests.access.conftest import Node
from tests.access.test_consumers import open_as


def test_a_writer_is_refused_before_the_first_document(node: Node) -> None:
    node.create("renamed")
    with open_as(node, node.bearer(renamed="Admin"), "renamed") as db:
        db.collection("Checked").set_schema({"required": ["sku"]})
        db.collection("Unique", unique=["sku"])
        for name in ("Checked", "Unique", "Plain"):
            db.collection(name).put({"sku": 1})
    with open_as(node, node.bearer(renamed="ReadWrite"), "renamed") as db:
        before = db.collections()
        for name in ("Checked", "Unique"):
            with pytest.raises(Forbidden):
                db.collection(name).rename("Items", full_ids=True)
        assert db.collections() == before
        assert db.collection("Checked").drop() == 1
        assert db.collection("Checked").schema() == {"required": ["sku"]}
        assert db.collection("Plain").rename("Items", full_ids=True) == 1
        assert db.collection("Items").drop() == 1
