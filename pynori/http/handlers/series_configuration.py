"""The configuration of time series in a database's record: policies, and the names of values."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from pynori.cluster.model.records import Record
from pynori.documents.series.configuration import (
    RAW_POLICY,
    CollectionPolicies,
    Configuration,
    Policy,
    converted,
    spelling_in,
)
from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.parts.series_policies import checked_series
from pynori.text.filters import lower


class ValueNames(msgspec.Struct, rename="pascal"):
    collection: str
    time_series: str
    value_names: list[str]
    update: bool = False


def get(request: Request) -> Response:
    """Return the configuration of time series."""
    configuration = request.open_database().record["TimeSeries"]
    return Response(404) if configuration is None else json_response(configuration)


async def post(request: Request) -> Response:
    """Set the configuration of time series."""
    configuration = checked_series(request.json_object())
    index = await request.server.state.records.update(
        request.database_name, lambda old: old.update(TimeSeries=configuration)
    )
    return json_response({"RaftCommandIndex": index})


async def put_policy(request: Request) -> Response:
    """Add or replace a policy of a collection's time series."""
    given = request.json_object()
    if not given.get("Name"):
        raise InvalidArgument(f"the policy must have a 'Name'. The policy for raw entries is named '{RAW_POLICY}'.")
    policy = converted(given, Policy)
    return await replace_policy(request, policy.name, policy)


async def delete_policy(request: Request) -> Response:
    """Remove a policy of a collection's time series; its rollups stay."""
    return await replace_policy(request, request.required("name"), None)


async def post_names(request: Request) -> Response:
    """Name the values of a time series in a collection."""
    naming = converted(request.json_object(), ValueNames)
    if not (naming.collection and naming.time_series and naming.value_names):
        raise InvalidArgument("'Collection', 'TimeSeries' and 'ValueNames' must not be empty")

    def change(configuration: Configuration) -> None:
        by_series = configuration.named_values.setdefault(
            spelling_in(configuration.named_values, naming.collection), {}
        )
        name = spelling_in(by_series, naming.time_series)
        if not naming.update and by_series.get(name, naming.value_names) != naming.value_names:
            raise InvalidArgument(
                f"Failed to update the names for time-series '{name}' in collection '{naming.collection}': "
                "it has other names, and 'Update' is false"
            )
        by_series[name] = naming.value_names

    return await update(request, change)


async def replace_policy(request: Request, name: str, policy: Policy | None) -> Response:
    """Replace the policy `name` of the request's collection with `policy`, or remove it if that is None."""
    collection = request.required("collection")

    def change(configuration: Configuration) -> None:
        spelling = spelling_in(configuration.collections, collection)
        if policy is None and spelling not in configuration.collections:
            return
        of_collection = configuration.collections.setdefault(spelling, CollectionPolicies())
        if lower(name) == RAW_POLICY:
            of_collection.raw_policy = policy or Policy()
        else:
            others = [other for other in of_collection.policies if lower(other.name) != lower(name)]
            of_collection.policies = others if policy is None else [*others, policy]

    return await update(request, change)


async def update(request: Request, change: Callable[[Configuration], None]) -> Response:
    """Apply `change` to the configuration in the database's record, validate the result and store it."""

    def in_record(record: Record) -> None:
        configuration = converted(record["TimeSeries"], Configuration)
        change(configuration)
        record["TimeSeries"] = checked_series(msgspec.to_builtins(configuration))

    index = await request.server.state.records.update(request.database_name, in_record)
    return json_response({"RaftCommandIndex": index})
