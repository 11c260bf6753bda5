"""What a node knows about how it is running, for operators.

alerts     problems with a memory: since when, dismissed or resolved, across restarts
lag        how far indexes, replication and ETL tasks are behind
machine    memory, and the time of syncs
history    the key figures of the last hour
peer_history
           copies of the key figures of other nodes
queries    the slow-query log
traffic    the live watch of requests
service    the `Monitor`, which looks at all of these regularly
readiness  the facts for `pynori checklist`
reports    the JSON that routes return
relay      the same reports from other nodes
"""
