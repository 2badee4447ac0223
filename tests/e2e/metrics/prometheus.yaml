# Prometheus in a Pod, with the permissions and scrape settings that kube-prometheus-stack gives it. Each Service's name
# becomes the job label.
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
  - {apiGroups: [""], resources: [nodes, nodes/metrics, services, endpoints, pods], verbs: [get, list, watch]}
  - {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: default}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus}
data:
  prometheus.yml: |
    global: {scrape_interval: 3s, scrape_timeout: 3s}
    scrape_configs:
      - job_name: apiserver
        scheme: https
        bearer_token_file: &token /var/run/secrets/kubernetes.io/serviceaccount/token
        tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt, server_name: kubernetes}
        kubernetes_sd_configs: [{role: endpoints, namespaces: {names: [default]}}]
        relabel_configs:
          - {action: keep, source_labels: [__meta_kubernetes_service_label_component], regex: apiserver}
      - job_name: kubelet
        scheme: https
        bearer_token_file: *token
        tls_config: {insecure_skip_verify: true}
        kubernetes_sd_configs: [{role: node}]
      - job_name: cadvisor
        scheme: https
        metrics_path: /metrics/cadvisor
        bearer_token_file: *token
        tls_config: {insecure_skip_verify: true}
        kubernetes_sd_configs: [{role: node}]
      - job_name: endpoints
        bearer_token_file: *token
        tls_config: {insecure_skip_verify: true}
        kubernetes_sd_configs: [{role: endpoints, namespaces: {names: [kube-system]}}]
        relabel_configs:
          - {action: keep, source_labels: [__meta_kubernetes_endpoint_port_name], regex: http-metrics}
          - {source_labels: [__meta_kubernetes_service_name], target_label: job}
          - {source_labels: [job], regex: kube-(scheduler|controller-manager), target_label: __scheme__, replacement: https}
---
apiVersion: v1
kind: Pod
metadata:
  name: prometheus
  labels: {app: prometheus}
spec:
  serviceAccountName: prometheus
  containers:
    - name: prometheus
      # The binary is static, so any image will do.
      image: trireme.local/echo:1
      command: [/prometheus, --config.file=/config/prometheus.yml, --storage.tsdb.path=/data]
      readinessProbe: {httpGet: {path: /-/ready, port: 9090}, periodSeconds: 1}
      volumeMounts:
        - {name: binary, mountPath: /prometheus, readOnly: true}
        - {name: config, mountPath: /config}
        - {name: data, mountPath: /data}
  volumes:
    - {name: binary, hostPath: {path: BINARY, type: File}}
    - {name: config, configMap: {name: prometheus}}
    - {name: data, emptyDir: {}}
