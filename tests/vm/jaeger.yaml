# An in-memory Jaeger on loopback ports that do not collide with a developer's own.
service:
  extensions: [jaeger_storage, jaeger_query]
  pipelines:
    traces: {receivers: [otlp], exporters: [jaeger_storage_exporter]}
  telemetry: {logs: {level: error}, metrics: {level: none}}
extensions:
  jaeger_query:
    storage: {traces: memory}
    http: {endpoint: "127.0.0.1:26686"}
    grpc: {endpoint: "127.0.0.1:26685"}
  jaeger_storage:
    backends:
      memory: {memory: {max_traces: 100000}}
receivers:
  otlp: {protocols: {grpc: {endpoint: "127.0.0.1:24317"}}}
exporters:
  jaeger_storage_exporter: {trace_storage: memory}
