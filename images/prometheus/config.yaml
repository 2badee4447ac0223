# Scrapes every replica of every service. Docker's name server has an address for each container of a service.
global:
  scrape_interval: 15s

scrape_configs:
  # The port is TRIREME_METRICS_PORT in docker-compose.yml.
  - job_name: services
    dns_sd_configs:
      - names: [store-1, store-2, store-3, apiserver, scheduler, controllers, dns, metrics-server, cloud-controller, recorder, console]
        type: A
        port: 10280
        refresh_interval: 10s
    relabel_configs:
      - source_labels: [__meta_dns_name]
        regex: (.+?)(-[0-9])?
        target_label: job

  # These five share a node's container.
  - job_name: kubelet
    dns_sd_configs: [{names: [node], type: A, port: 10280, refresh_interval: 10s}]
  - job_name: proxy
    dns_sd_configs: [{names: [node], type: A, port: 10281, refresh_interval: 10s}]
  - job_name: network
    dns_sd_configs: [{names: [node], type: A, port: 10282, refresh_interval: 10s}]
  - job_name: local-path
    dns_sd_configs: [{names: [node], type: A, port: 10283, refresh_interval: 10s}]
  - job_name: agent
    dns_sd_configs: [{names: [node], type: A, port: 10284, refresh_interval: 10s}]

  # The rates and durations that Jaeger derives from the spans, and reads back for its Monitor tab.
  - job_name: spans
    static_configs: [{targets: ["jaeger:8889"]}]
    metric_relabel_configs:
      # That tab shows only server spans by default. A service that reacts to watch events serves no requests, so its
      # units of work count as such.
      - source_labels: [span_kind, span_name]
        regex: SPAN_KIND_(INTERNAL|CONSUMER);(reconcile|schedule|sync)( .*)?
        target_label: span_kind
        replacement: SPAN_KIND_SERVER
