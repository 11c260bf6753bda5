"""The methods of the package `norikv.v1`."""

from __future__ import annotations

from pynori.rpc import messages
from pynori.rpc.schema import Method

KV, META, ADMIN = "norikv.v1.Kv", "norikv.v1.Meta", "norikv.v1.Admin"

PUT = Method(KV, "Put", messages.PutRequest, messages.PutResponse)
GET = Method(KV, "Get", messages.GetRequest, messages.GetResponse)
DELETE = Method(KV, "Delete", messages.DeleteRequest, messages.DeleteResponse)
BATCH_GET = Method(KV, "BatchGet", messages.BatchGetRequest, messages.BatchGetResponse)
BATCH_PUT = Method(KV, "BatchPut", messages.BatchPutRequest, messages.BatchPutResponse)
SCAN = Method(KV, "Scan", messages.ScanRequest, messages.ScanResponse)
WATCH = Method(KV, "Watch", messages.WatchRequest, messages.WatchResponse, streams_responses=True)
WATCH_CLUSTER = Method(META, "WatchCluster", messages.ClusterView, messages.ClusterView, streams_responses=True)
SNAPSHOT_SHARD = Method(ADMIN, "SnapshotShard", messages.ShardInfo, messages.ShardInfo)
RESTORE_SHARD = Method(ADMIN, "RestoreShard", messages.ShardInfo, messages.ShardInfo)
TRANSFER_SHARD = Method(ADMIN, "TransferShard", messages.ShardInfo, messages.ShardInfo)
