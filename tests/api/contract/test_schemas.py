"""The schema of a collection binds every way in which `pynori.open` writes."""

from dataclasses import dataclass

import pytest

import pynori
from pynori.errors import InvalidArgument, SchemaViolation
from tests.waiting import wait_until


@dataclass
class User:
    name: str
    age: int = 0


def test_a_schema_binds_each_writer_and_a_report_finds_older_documents(connect) -> None:
    db = connect()
    users = db.collection("users")
    users.put({"age": 1}, id="users/old")
    users.put({"name": "Ada"}, id="users/ada")
    assert db.collection(User).check_schema().error_count == 1
    db.collection(User).set_schema()
    db.collection("Others").set_schema({"required": ["x"]})
    wait_until(lambda: users.schema() == pynori.schema_of(User))

    def in_batch() -> None:
        with db.batch() as batch:
            users.put({"name": "Bo"}, id="users/bo", batch=batch)
            users.put({"name": 5}, id="users/ada", batch=batch)

    def in_session() -> None:
        with db.session() as session:
            session.get("users", "users/ada")["name"] = 5
            session.save()

    for write in (
        lambda: users.put({"name": 5}, id="users/ada"),
        lambda: users.put({"name": 5, "text": "x" * 300_000}, id="users/ada"),
        lambda: users.update("users/ada", name=5),
        in_batch,
        in_session,
    ):
        with pytest.raises(SchemaViolation) as refusal:
            write()
        error = refusal.value
        assert (error.document_id, error.path, error.rule) == ("users/ada", "name", "#/properties/name/type")
    with pytest.raises(SchemaViolation):
        users.put_many([{"name": 5}])
    assert users["users/ada"]["name"] == "Ada"
    assert "users/bo" not in users

    report = users.check_schema()
    assert (report.checked_count, report.errors) == (
        2,
        {"users/old": '"name" is a required property (rule #/required)'},
    )
    with pytest.raises(InvalidArgument, match="invalid at #/type"):
        users.set_schema({"type": "text"})
    users.remove_schema()
    users.put({"name": 5}, id="users/ada")
    assert users.schema() is None
    assert db.collection("Others").schema() == {"required": ["x"]}
