"""RavenDB's Python client configures schemas, raises its own exception, and reads the report."""

import pytest
from ravendb import DocumentStore
from ravendb.documents.operations import schema_validation as schemas
from ravendb.exceptions.raven_exceptions import SchemaValidationException

from pynori.testing.server import LocalServer

SCHEMA = '{"properties": {"age": {"minimum": 0}}, "additionalProperties": false}'


class User:
    def __init__(self, age: int) -> None:
        self.age = age


def save(store: DocumentStore, id: str, age: int) -> None:
    with store.open_session() as session:
        session.store(User(age), id)
        session.save_changes()


def test_the_client() -> None:
    with LocalServer() as server, server.database() as name, DocumentStore(server.url, name) as store:
        store.initialize()
        save(store, "users/old", -1)
        assert store.maintenance.send(schemas.GetSchemaValidationConfiguration()) is None
        configuration = schemas.SchemaValidationConfiguration(False, {"Users": schemas.SchemaDefinition(SCHEMA)})
        store.maintenance.send(schemas.ConfigureSchemaValidationOperation(configuration))
        assert store.maintenance.send(schemas.GetSchemaValidationConfiguration()).to_json() == configuration.to_json()
        save(store, "users/1", 1)
        with pytest.raises(SchemaValidationException, match=r"users/2.*at 'age'.*minimum"):
            save(store, "users/2", -1)
        start = schemas.StartSchemaValidationOperation
        operation = store.maintenance.send_async(start(start.Parameters(SCHEMA, "Users")))
        operation.wait_for_completion()
        report = schemas.ValidateSchemaResult.from_json(operation.fetch_operations_status()["Result"])
        assert (report.validated_count, list(report.errors)) == (2, ["users/old"])
