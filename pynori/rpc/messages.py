"""The protobuf messages of the key-value service (package `norikv.v1`), in the notation of `schema.py`.

`norikv.proto` explains each field, and a test checks that the two agree. The protocol is that of the NoriKV project.
Fields that Pynori adds to one of NoriKV's messages are numbered from 101, so that NoriKV can add its own.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

from pynori.rpc.schema import Message, Type


class Version(Message):
    term: Annotated[int, 1] = 0
    index: Annotated[int, 2] = 0


class PutRequest(Message):
    key: Annotated[bytes, 1] = b""
    value: Annotated[bytes, 2] = b""
    ttl_ms: Annotated[int, 3] = 0
    idempotency_key: Annotated[str, 4] = ""
    if_match: Annotated[Version | None, 5] = None


class PutResponse(Message):
    class MetaEntry(Message):
        key: Annotated[str, 1] = ""
        value: Annotated[str, 2] = ""

    version: Annotated[Version | None, 1] = None
    meta: Annotated[Sequence[MetaEntry], 2] = ()


class GetRequest(Message):
    key: Annotated[bytes, 1] = b""
    consistency: Annotated[str, 2] = ""
    with_token: Annotated[bool, 101] = False


class GetResponse(Message):
    class MetaEntry(Message):
        key: Annotated[str, 1] = ""
        value: Annotated[str, 2] = ""

    value: Annotated[bytes, 1] = b""
    version: Annotated[Version | None, 2] = None
    meta: Annotated[Sequence[MetaEntry], 3] = ()
    ttl_ms: Annotated[int, 101] = 0
    resume_token: Annotated[bytes, 102] = b""


class DeleteRequest(Message):
    key: Annotated[bytes, 1] = b""
    idempotency_key: Annotated[str, 2] = ""
    if_match: Annotated[Version | None, 3] = None


class DeleteResponse(Message):
    tombstoned: Annotated[bool, 1] = False
    version: Annotated[Version | None, 2] = None


class KeyValue(Message):
    key: Annotated[bytes, 1] = b""
    value: Annotated[bytes, 2] = b""
    version: Annotated[Version | None, 3] = None
    ttl_ms: Annotated[int, 4] = 0


class BatchGetRequest(Message):
    keys: Annotated[Sequence[bytes], 1] = ()
    consistency: Annotated[str, 2] = ""


class BatchGetResponse(Message):
    entries: Annotated[Sequence[KeyValue], 1] = ()


class BatchPutRequest(Message):
    puts: Annotated[Sequence[PutRequest], 1] = ()


class PutResult(Message):
    version: Annotated[Version | None, 1] = None
    code: Annotated[int, 2, Type.UINT32] = 0
    message: Annotated[str, 3] = ""
    error: Annotated[str, 4] = ""


class BatchPutResponse(Message):
    results: Annotated[Sequence[PutResult], 1] = ()


class ScanRequest(Message):
    prefix: Annotated[bytes, 1] = b""
    start_after: Annotated[bytes, 2] = b""
    limit: Annotated[int, 3, Type.UINT32] = 0
    keys_only: Annotated[bool, 4] = False
    consistency: Annotated[str, 5] = ""


class ScanResponse(Message):
    entries: Annotated[Sequence[KeyValue], 1] = ()
    more: Annotated[bool, 2] = False
    resume_token: Annotated[bytes, 3] = b""


class WatchRequest(Message):
    key: Annotated[bytes, 1] = b""
    prefix: Annotated[bool, 2] = False
    after: Annotated[Version | None, 3] = None
    resume_token: Annotated[bytes, 4] = b""


class WatchEvent(Message):
    key: Annotated[bytes, 1] = b""
    value: Annotated[bytes, 2] = b""
    version: Annotated[Version | None, 3] = None
    deleted: Annotated[bool, 4] = False
    expired: Annotated[bool, 5] = False


class WatchResponse(Message):
    events: Annotated[Sequence[WatchEvent], 1] = ()
    resume_token: Annotated[bytes, 2] = b""


class ReadRequest(Message):
    namespace: Annotated[str, 1] = ""
    keys: Annotated[Sequence[bytes], 2] = ()
    consistency: Annotated[str, 3] = ""


class ReadResponse(Message):
    entries: Annotated[Sequence[KeyValue], 1] = ()
    resume_token: Annotated[bytes, 2] = b""


class ListRequest(Message):
    namespace: Annotated[str, 1] = ""
    scan: Annotated[ScanRequest | None, 2] = None


class WatchNamespaceRequest(Message):
    namespace: Annotated[str, 1] = ""
    watch: Annotated[WatchRequest | None, 2] = None


class Value(Message):
    data: Annotated[bytes, 1] = b""


class Condition(Message):
    key: Annotated[bytes, 1] = b""
    version: Annotated[Version | None, 2] = None
    value: Annotated[Value | None, 3] = None
    exists: Annotated[bool, 4] = False
    lock_token: Annotated[int, 5] = 0


class Write(Message):
    key: Annotated[bytes, 1] = b""
    value: Annotated[bytes, 2] = b""
    ttl_ms: Annotated[int, 3] = 0
    lease: Annotated[int, 4] = 0


class TransactRequest(Message):
    namespace: Annotated[str, 1] = ""
    conditions: Annotated[Sequence[Condition], 2] = ()
    puts: Annotated[Sequence[Write], 3] = ()
    deletes: Annotated[Sequence[bytes], 4] = ()
    delete_prefixes: Annotated[Sequence[bytes], 5] = ()
    idempotency_key: Annotated[str, 6] = ""
    partial: Annotated[bool, 7] = False
    start_after: Annotated[bytes, 8] = b""


class TransactResponse(Message):
    version: Annotated[Version | None, 1] = None
    deleted: Annotated[int, 2] = 0
    continue_after: Annotated[bytes, 3] = b""


class LeaseRequest(Message):
    namespace: Annotated[str, 1] = ""
    lease: Annotated[int, 2] = 0
    ttl_ms: Annotated[int, 3] = 0
    idempotency_key: Annotated[str, 4] = ""


class LeaseResponse(Message):
    lease: Annotated[int, 1] = 0
    ttl_ms: Annotated[int, 2] = 0


class ListNamespacesRequest(Message):
    start_after: Annotated[str, 1] = ""


class ListNamespacesResponse(Message):
    names: Annotated[Sequence[str], 1] = ()
    more: Annotated[bool, 2] = False


class LockRequest(Message):
    namespace: Annotated[str, 1] = ""
    key: Annotated[bytes, 2] = b""
    holder: Annotated[int, 3] = 0
    value: Annotated[bytes, 4] = b""
    ttl_ms: Annotated[int, 5] = 0
    wait: Annotated[bool, 6] = False
    renew: Annotated[bool, 7] = False
    idempotency_key: Annotated[str, 8] = ""


class LockResponse(Message):
    token: Annotated[int, 1] = 0


class UnlockRequest(Message):
    namespace: Annotated[str, 1] = ""
    key: Annotated[bytes, 2] = b""
    holder: Annotated[int, 3] = 0
    idempotency_key: Annotated[str, 4] = ""


class UnlockResponse(Message):
    held: Annotated[bool, 1] = False


class ClusterNode(Message):
    id: Annotated[str, 1] = ""
    addr: Annotated[str, 2] = ""
    role: Annotated[str, 3] = ""
    zone: Annotated[str, 101] = ""


class ShardReplica(Message):
    node_id: Annotated[str, 1] = ""
    leader: Annotated[bool, 2] = False


class ShardInfo(Message):
    id: Annotated[int, 1, Type.UINT32] = 0
    replicas: Annotated[Sequence[ShardReplica], 2] = ()
    snapshot: Annotated[str, 101] = ""
    version: Annotated[Version | None, 102] = None


class ClusterView(Message):
    epoch: Annotated[int, 1] = 0
    nodes: Annotated[Sequence[ClusterNode], 2] = ()
    shards: Annotated[Sequence[ShardInfo], 3] = ()
    shard_count: Annotated[int, 101, Type.UINT32] = 0
    cluster_id: Annotated[str, 102] = ""
