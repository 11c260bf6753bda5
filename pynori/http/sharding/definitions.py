"""The routes of a sharded database that are about its definitions and configuration, which all shards share."""

from __future__ import annotations

from pynori.http.sharding.rules import ANY_SHARD, DEFINITION, Rules

RULES: Rules = {
    "DELETE /admin/analyzers": DEFINITION,
    "PUT /admin/analyzers": DEFINITION,
    "PUT /admin/configuration/client": DEFINITION,
    "PUT /admin/configuration/settings": DEFINITION,
    "DELETE /admin/connection-strings": DEFINITION,
    "GET /admin/connection-strings": ANY_SHARD,
    "PUT /admin/connection-strings": DEFINITION,
    "POST /admin/connection-strings/test": ANY_SHARD,
    "POST /admin/data-archival/config": DEFINITION,
    "POST /admin/expiration/config": DEFINITION,
    "GET /admin/record": ANY_SHARD,
    "POST /admin/refresh/config": DEFINITION,
    "POST /admin/replication/conflicts/solver/test": ANY_SHARD,
    "POST /admin/revisions/bin-cleaner/config": DEFINITION,
    "POST /admin/revisions/config": DEFINITION,
    "POST /admin/revisions/conflicts/config": DEFINITION,
    "POST /admin/schema-validation/config": DEFINITION,
    "DELETE /admin/sorters": DEFINITION,
    "PUT /admin/sorters": DEFINITION,
    "POST /admin/timeseries/config": DEFINITION,
    "DELETE /admin/timeseries/policy": DEFINITION,
    "PUT /admin/timeseries/policy": DEFINITION,
    "GET /analyzers": ANY_SHARD,
    "GET /configuration/client": ANY_SHARD,
    "GET /data-archival/config": ANY_SHARD,
    "GET /definition": ANY_SHARD,
    "GET /expiration/config": ANY_SHARD,
    "GET /refresh/config": ANY_SHARD,
    "GET /replication/conflicts/solver": ANY_SHARD,
    "GET /revisions/bin-cleaner/config": ANY_SHARD,
    "GET /revisions/config": ANY_SHARD,
    "GET /revisions/conflicts/config": ANY_SHARD,
    "GET /schema-validation/config": ANY_SHARD,
    "GET /sorters": ANY_SHARD,
    "GET /timeseries/config": ANY_SHARD,
    "POST /timeseries/names/config": DEFINITION,
}
