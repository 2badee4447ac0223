# Jaeger in one process that keeps its traces on disk for two days. Without this file it would keep them in memory.
service:
  extensions: [jaeger_storage, jaeger_query, healthcheckv2]
  pipelines:
    traces:
      receivers: [otlp]
      processors: [batch]
      exporters: [jaeger_storage_exporter, spanmetrics]
    # For the Monitor tab: Prometheus scrapes these metrics, and Jaeger queries it for them.
    metrics/spans:
      receivers: [spanmetrics]
      exporters: [prometheus]
  telemetry:
    resource:
      service.name: jaeger
    logs:
      level: warn
    metrics:
      level: none

extensions:
  healthcheckv2:
    use_v2: true
    http:
      endpoint: 127.0.0.1:13133
  jaeger_query:
    storage:
      traces: disk
      metrics: prometheus
    http:
      endpoint: 0.0.0.0:16686
  jaeger_storage:
    backends:
      disk:
        badger:
          # The image's user may write below /tmp only.
          directories:
            keys: /tmp/jaeger
            values: /tmp/jaeger
          ephemeral: false
          ttl:
            spans: 48h
    metric_backends:
      prometheus:
        prometheus:
          endpoint: http://prometheus:9090
          normalize_calls: true
          normalize_duration: true

receivers:
  otlp:
    protocols:
      grpc:
        endpoint: 0.0.0.0:4317

processors:
  batch:

connectors:
  spanmetrics:
    metrics_flush_interval: 15s
    metrics_expiration: 1h

exporters:
  jaeger_storage_exporter:
    trace_storage: disk
  prometheus:
    endpoint: 0.0.0.0:8889
