"""The methods of the package `norikv.v1`."""

from __future__ import annotations

from pynori.rpc import messages
from pynori.rpc.schema import Method

KV, META, ADMIN = "norikv.v1.Kv", "norikv.v1.Meta", "norikv.v1.Admin"
NAMESPACES, LOCKS = "norikv.v1.Namespaces", "norikv.v1.Locks"

PUT = Method(KV, "Put", messages.PutRequest, messages.PutResponse)
GET = Method(KV, "Get", messages.GetRequest, messages.GetResponse)
DELETE = Method(KV, "Delete", messages.DeleteRequest, messages.DeleteResponse)
BATCH_GET = Method(KV, "BatchGet", messages.BatchGetRequest, messages.BatchGetResponse)
BATCH_PUT = Method(KV, "BatchPut", messages.BatchPutRequest, messages.BatchPutResponse)
SCAN = Method(KV, "Scan", messages.ScanRequest, messages.ScanResponse)
WATCH = Method(KV, "Watch", messages.WatchRequest, messages.WatchResponse, streams_responses=True)
READ = Method(NAMESPACES, "Read", messages.ReadRequest, messages.ReadResponse)
LIST = Method(NAMESPACES, "List", messages.ListRequest, messages.ScanResponse)
WATCH_NAMESPACE = Method(
    NAMESPACES, "WatchNamespace", messages.WatchNamespaceRequest, messages.WatchResponse, streams_responses=True
)
TRANSACT = Method(NAMESPACES, "Transact", messages.TransactRequest, messages.TransactResponse)
GRANT_LEASE = Method(NAMESPACES, "GrantLease", messages.LeaseRequest, messages.LeaseResponse)
RENEW_LEASE = Method(NAMESPACES, "RenewLease", messages.LeaseRequest, messages.LeaseResponse)
REVOKE_LEASE = Method(NAMESPACES, "RevokeLease", messages.LeaseRequest, messages.LeaseResponse)
LIST_NAMESPACES = Method(NAMESPACES, "ListNamespaces", messages.ListNamespacesRequest, messages.ListNamespacesResponse)
LOCK = Method(LOCKS, "Lock", messages.LockRequest, messages.LockResponse, streams_responses=True)
UNLOCK = Method(LOCKS, "Unlock", messages.UnlockRequest, messages.UnlockResponse)
WATCH_CLUSTER = Method(META, "WatchCluster", messages.ClusterView, messages.ClusterView, streams_responses=True)
SNAPSHOT_SHARD = Method(ADMIN, "SnapshotShard", messages.ShardInfo, messages.ShardInfo)
RESTORE_SHARD = Method(ADMIN, "RestoreShard", messages.ShardInfo, messages.ShardInfo)
TRANSFER_SHARD = Method(ADMIN, "TransferShard", messages.ShardInfo, messages.ShardInfo)
