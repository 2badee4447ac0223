# Prometheus rules. The chart replaces the job selectors with the namespace and the job of the release.
groups:
  - name: trireme
    rules:
      - alert: TriremeTargetDown
        expr: up{job="trireme"} == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.pod }}."
      - alert: TriremeAPIServerDown
        expr: absent(apiserver_request_total{job="trireme"})
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: No API server is ready.
      - alert: TriremeAPIServerErrors
        expr: >-
          sum by (namespace, job) (rate(apiserver_request_total{job="trireme", code=~"5.."}[5m]))
          / sum by (namespace, job) (rate(apiserver_request_total{job="trireme"}[5m])) > 0.05
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of API requests fail with a server error."
      - alert: TriremeAPIServerSlowWrites
        expr: >-
          histogram_quantile(0.99, sum by (namespace, job, le)
          (rate(apiserver_request_duration_seconds_bucket{job="trireme", verb=~"POST|PUT|PATCH|APPLY|DELETE"}[5m]))) > 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The 99th percentile of API writes is {{ $value | humanizeDuration }}."
      - alert: TriremeStoreNoLeader
        expr: etcd_server_has_leader{job="trireme"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Store member {{ $labels.pod }} has no leader."
      - alert: TriremeStoreFrequentElections
        expr: increase(etcd_server_leader_changes_seen_total{job="trireme"}[15m]) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Store member {{ $labels.pod }} has seen more than five leader changes in 15 minutes."
      - alert: TriremeStoreNearQuota
        expr: etcd_mvcc_db_total_size_in_use_in_bytes{job="trireme"} / etcd_server_quota_backend_bytes{job="trireme"} > 0.8
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Store member {{ $labels.pod }} uses {{ $value | humanizePercentage }} of its quota, at which it rejects writes."
      - alert: TriremeStoreSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="trireme"}[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The 99th percentile of log syncs on {{ $labels.pod }} is {{ $value | humanizeDuration }}."
      - alert: TriremeSchedulerDown
        expr: absent(up{job="trireme", container="scheduler"} == 1)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: No scheduler is ready, so new Pods stay Pending.
      - alert: TriremeControllersIdle
        expr: absent(trireme_claims_shards_held{job="trireme", claims="trireme-controllers"} > 0)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: No controller worker holds a shard, so nothing is reconciled.
      - alert: TriremeControllerBacklog
        expr: sum by (namespace, job, name) (workqueue_depth{job="trireme"}) > 100
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.name }} controller has {{ $value }} objects queued. Add workers."
      - alert: TriremeCloudProviderErrors
        expr: rate(trireme_cloud_provider_errors_total{job="trireme"}[10m]) > 0
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: Calls to the cloud provider keep failing.
      - alert: TriremeRecorderBehind
        expr: time() - recorder_last_sync_timestamp_seconds{job="trireme"} > 120
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The recorder is not storing changes. Those that the store compacts meanwhile become a gap in the history.
      - alert: TriremeRecorderGap
        expr: increase(recorder_gaps_total{job="trireme"}[1h]) > 0
        labels: { severity: info }
        annotations:
          summary: The history has a new gap.
