"""Sets and reads the JSON Schema of a collection, and checks stored documents against a schema, for `Collection`.

The schemas of all collections are one field of the database record. The database enforces them, and runs the check.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from pynori.api.backend import Operations
from pynori.api.mapping.json_schema import derive_schema
from pynori.api.models import model_of
from pynori.api.names import folded
from pynori.api.values import to_json
from pynori.errors import InvalidArgument

FIELD = "SchemaValidation"
VALIDATORS = "ValidatorsPerCollection"


class SchemaReport(msgspec.Struct, frozen=True):
    """The result of `Collection.check_schema`.

    Attributes:
        checked_count: The number of documents that were validated.
        error_count: The number of those that do not fit.
        errors: For the first of them, by id, a line for each rule that the document breaks.
        last_etag: The etag of the last document that was validated.
    """

    checked_count: int
    error_count: int
    errors: dict[str, str]
    last_etag: int


def schema_of(kind: Any) -> dict[str, Any]:
    """Return the JSON Schema of the documents that store the objects of a class, or of a union of classes."""
    model = model_of(kind)
    if not model.shapes:
        raise InvalidArgument("a schema can only be derived from a class with fields. Pass a class or a JSON Schema.")
    return derive_schema(kind, model.id_attribute)


def schema_text(schema: Any) -> str:
    """Return the JSON of a schema that is given as JSON, as a mapping or as a class."""
    if isinstance(schema, str):
        return schema
    definition = schema if isinstance(schema, Mapping) else schema_of(schema)
    try:
        return msgspec.json.format(to_json(definition)).decode()
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidArgument(f"the schema cannot be written as JSON: {error}") from error


def stored_definitions(operations: Operations) -> dict[str, dict[str, Any]]:
    """Return `Schema` and `Disabled` by collection. All are disabled if the whole configuration is."""
    configuration = operations.configuration(FIELD) or {}
    overrides = {"Disabled": True} if configuration.get("Disabled") else {}
    return {name: definition | overrides for name, definition in (configuration.get(VALIDATORS) or {}).items()}


def stored_text(operations: Operations, collection: str) -> str | None:
    """Return the JSON of a collection's schema, or None."""
    for name, definition in stored_definitions(operations).items():
        if folded(name) == folded(collection):
            return str(definition["Schema"])
    return None


def store(operations: Operations, collection: str, text: str | None) -> None:
    """Set the schema of one collection, or remove it if `text` is None. Raises InvalidArgument."""
    if text is not None and (operations.configuration(FIELD) or {}).get("Disabled"):
        raise InvalidArgument(
            "schema validation is turned off for this database, so the schema would not be enforced. "
            "Turn it on in the Studio, or store the configuration again with its schemas and 'Disabled': false."
        )
    definitions = {} if text is None else {collection: {"Schema": text}}
    operations.configure(FIELD, {VALIDATORS: definitions, "OnlyCollection": collection})


def report(
    operations: Operations, collection: str, text: str, errors_max: int, limit: int | None, start_etag: int
) -> SchemaReport:
    """Validate the stored documents of a collection, and wait for the result."""
    order = {
        "SchemaDefinition": text,
        "Collection": collection,
        "MaxErrorMessages": errors_max,
        "MaxDocumentsToValidate": limit,
        "StartEtag": start_etag,
    }
    result = operations.validate_schema(order)
    return SchemaReport(result["ValidatedCount"], result["ErrorCount"], result["Errors"], result["LastEtag"])
