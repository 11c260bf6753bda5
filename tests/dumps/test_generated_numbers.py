"""The target of an import does not generate a number that its source has given out."""

from dataclasses import dataclass

import pytest

from tests.dumps.places import move
from tests.dumps.places import new_place as new_place


@dataclass
class Invoice:
    id: int | None = None


def number_of(id: str) -> int:
    return int(id.split("/")[1].split("-")[0])


def put_lines(place, count: int) -> list[int]:
    """Generate some ids, delete all documents but the first, and return the numbers."""
    with place.open() as db:
        lines = db.collection("OrderLines")
        ids = [lines.put({}) for _ in range(count)]
        for id in ids[1:]:
            lines.delete(id)
    return list(map(number_of, ids))


@pytest.mark.parametrize("exported", ["all.jsonl", "one.jsonl --collection orderlines"])
def test_the_number_of_a_deleted_document_is_not_given_out_again(new_place, exported):
    given_out = put_lines(source := new_place(), 3)
    target = move(move(source, new_place(), exported), new_place(), exported)
    assert put_lines(target, 1)[0] > max(given_out)


@pytest.mark.parametrize("imported", ["", "--replace"])
def test_a_repeated_import_does_not_lower_the_number(new_place, imported):
    put_lines(source := new_place(), 2)
    target = move(source, new_place(), "one.jsonl --collection orderlines")
    given_out = put_lines(target, 50)
    move(source, target, "all.jsonl", imported)
    assert put_lines(target, 1)[0] > max(given_out)


def test_a_whole_export_can_follow_that_of_one_collection(new_place):
    put_lines(source := new_place(), 2)
    target = move(source, new_place(), "one.jsonl --collection orderlines")
    given_out = put_lines(source, 50)
    move(source, target, "all.jsonl")
    assert put_lines(target, 1)[0] > max(given_out)


@pytest.mark.parametrize("exported", ["all.ravendbdump", "one.ravendbdump --collection orderlines", "all.jsonl"])
def test_an_import_of_one_collection_takes_its_number(new_place, exported):
    given_out = put_lines(source := new_place(), 3)
    target = move(source, new_place(), exported, "--collection OrderLines")
    assert put_lines(target, 1)[0] > max(given_out)


@pytest.mark.parametrize("exported", ["all.jsonl", "one.jsonl --collection invoices"])
def test_the_number_follows_an_id_field_into_another_collection(new_place, exported):
    with (source := new_place()).open() as db:
        invoices = db.collection(Invoice)
        invoices.put(Invoice())
        invoices.delete(deleted_id := invoices.put(Invoice()))
    with move(source, new_place(), exported, "--collection Bills --id-field id").open() as db:
        assert number_of(db.collection(Invoice, "Bills").put(Invoice())) > number_of(deleted_id)
