"""The id that a document has kept through a rename is not taken for a key of its new collection."""

import pickle

import pytest

WRITES = {
    "put": lambda notes, note: notes.put(note),
    "insert": lambda notes, note: notes.insert(note, id=note.id),
    "put_many": lambda notes, note: notes.put_many([note])[0],
    "pickled": lambda notes, note: notes.put(pickle.loads(pickle.dumps(note))),
}


def deleted_note(db):
    id = db.collection("Memos").put({"n": 1})
    db.collection("Memos").rename("Notes", full_ids=True)
    notes = db.collection("Notes")
    note = notes[id]
    notes.delete(id)
    return notes, note, id


def ids_in(collection):
    return [document.id for document in collection]


@pytest.mark.parametrize("write", WRITES)
def test_a_moved_document_that_is_stored_again_gets_no_second_prefix(db, write):
    notes, note, id = deleted_note(db)
    for stored_id in (WRITES[write](notes, note), notes.put(note)):
        assert (stored_id, type(stored_id), ids_in(notes)) == (id, str, [id])


def test_batches_and_upserts_add_no_second_prefix(db):
    notes, note, id = deleted_note(db)
    with db.batch() as batch:
        notes.put(note, batch=batch)
    assert ids_in(notes) == [id]
    notes.delete(id)
    assert db.collection("Notes", unique=["n"]).upsert(note, on="n") == id


@pytest.mark.parametrize("write", ["put", "put_many"])
def test_a_moved_document_does_not_duplicate_the_one_that_has_its_id_as_a_key(db, write):
    notes, note, id = deleted_note(db)
    prefixed_id = notes.put({"n": 2}, id=id)
    assert (WRITES[write](notes, note), ids_in(notes)) == (prefixed_id, [f"notes/{id}"])


def test_any_other_string_is_still_a_key(db):
    notes, note, id = deleted_note(db)
    assert db.collection("Others").put(note, id=id) == f"others/{id}"
    note.id = "copy"
    assert notes.put(note) == "notes/copy"
