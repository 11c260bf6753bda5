# Alert rules for Pynori. "critical" should wake somebody; "warning" can wait for the working day.
# The nodes find most problems themselves, and the first rules pass those on. The others need rates or several nodes.
groups:
  - name: pynori
    rules:
      - alert: PynoriNodeDown
        expr: up{job="pynori"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: Start the node, or repair the network.

      - alert: PynoriCriticalAlert
        expr: |
          pynori_alerts{severity="critical"} > 0
          or pynori_alerts{kind=~"majority|strong-majority|shards-quorum|shards-damaged|damaged-pages|database"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has an alert of the kind {{ $labels.kind }}"
          description: Run `pynori alerts` for the cause, and for what to do.

      - alert: PynoriAlert
        expr: |
          pynori_alerts{severity="error", kind!~"node|majority|strong-majority|shards-quorum|shards-damaged|damaged-pages|database"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has an alert of the kind {{ $labels.kind }}"
          description: Run `pynori alerts` for the cause, and for what to do.

      - alert: PynoriWritesRefused
        expr: pynori_disk_refuses == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is so full that new documents are refused"
          description: Free disk space, or enlarge the disk.

      - alert: PynoriDiskFillsUp
        expr: predict_linear(pynori_disk_free_bytes[1h], 24 * 3600) < pynori_disk_refuse_bytes
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "At this rate, the disk of {{ $labels.instance }} is full within a day"
          description: Run `pynori diagnose storage` for the size of each database.

      - alert: PynoriWalGrows
        expr: lsm_wal_size_bytes > 4 * 1024 ^ 3
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The WAL of the shards on {{ $labels.instance }} has {{ $value | humanize1024 }}B"
          description: Flushes do not keep up, and a restart will be slow. Check the disk.

      - alert: PynoriLeaderChangesOften
        expr: increase(raft_leader_changes_total{group="cluster"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen several leaders within 15 minutes"
          description: Run `pynori diagnose raft`. Check the network and the disks, or raise Cluster.ElectionTimeoutInMs.

      - alert: PynoriManyErrors
        expr: |
          sum by (cluster, instance) (rate(kv_request_duration_ms_count{outcome="error", status!~"cas_.*"}[5m]))
          / (sum by (cluster, instance) (rate(kv_requests_total[5m])) > 1) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.instance }} fail"
          description: Run `pynori diagnose requests` to see them.

      - alert: PynoriHighLatency
        expr: |
          histogram_quantile(0.99, sum by (cluster, instance, operation, le) (
            rate(kv_request_duration_ms_bucket{operation=~"get|put|delete"}[5m])
          )) > 250
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 of {{ $labels.operation }} on {{ $labels.instance }} is {{ printf `%.0f` $value }} ms"
          description: Run `pynori top` and `pynori diagnose storage`.

      - alert: PynoriSlowSyncs
        expr: histogram_quantile(0.9, rate(pynori_journal_sync_duration_ms_bucket{size="small"}[5m])) > 100
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Syncs on {{ $labels.instance }} take {{ printf `%.0f` $value }} ms"
          description: Look for other users of the disk, and run `pynori doctor`.

      - alert: PynoriConflicts
        expr: max by (cluster, database) (pynori_conflicts) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} documents of {{ $labels.database }} are in conflict"
          description: Save or delete each of them, or configure a rule that resolves conflicts.

      - alert: PynoriSubscriptionLags
        expr: pynori_subscription_lag_seconds > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The subscription {{ $labels.subscription }} is {{ $value | humanizeDuration }} behind"
          description: Start its workers, or delete it if nobody uses it.

      - alert: PynoriCompactionThrottlesWrites
        expr: lsm_write_pressure > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Compaction on {{ $labels.instance }} does not keep up with the writes"
          description: Raise Lsm.CompactionThreads or Lsm.CompactionMegabytesPerSecond, or use a faster disk.

      - alert: PynoriSlowCompactions
        expr: histogram_quantile(0.95, rate(lsm_compaction_duration_ms_bucket{level="L0"}[30m])) / 1000 > 5
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Flushes on {{ $labels.instance }} take {{ $value | humanize }} s"
          description: Check the disk, or lower Lsm.FlushInMb.

      - alert: PynoriShardsUnderReplicated
        expr: max by (cluster) (kv_shards_under_replicated) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} shards have a replica on a failed node"
          description: Start that node, or replace it.
