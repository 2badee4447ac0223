apiVersion: apps/v1
kind: Deployment
metadata: {name: cache}
spec:
  replicas: 1
  selector: {matchLabels: {app: cache}}
  template:
    metadata: {labels: {app: cache}}
    spec:
      securityContext: {runAsUser: 999}
      containers:
        - name: memcached
          image: trireme.test/debian-stack:1
          command: [memcached, --port=11211, --threads=1, "--extended=no_lru_maintainer,no_lru_crawler"]
          readinessProbe: {tcpSocket: {port: 11211}, periodSeconds: 4}
          resources: {limits: {memory: 64Mi}}
---
apiVersion: v1
kind: Service
metadata: {name: cache}
spec:
  selector: {app: cache}
  ports: [{port: 11211, targetPort: 11211}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: cache}
spec:
  podSelector: {matchLabels: {app: cache}}
  ingress:
    - from: [{podSelector: {matchExpressions: [{key: app, operator: In, values: [worker, check]}]}}]
      ports: [{port: 11211}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: worker}
data:
  key: reading
  worker.conf: |
    host=cache
    port=11211
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker}
spec:
  replicas: 1
  selector: {matchLabels: {app: worker}}
  template:
    metadata: {labels: {app: worker}}
    spec:
      containers:
        - name: worker
          image: trireme.test/debian-stack:1
          command: [sh, /app/worker.sh]
          env: [{name: READING_KEY, valueFrom: {configMapKeyRef: {name: worker, key: key}}}]
          volumeMounts: [{name: programs, mountPath: /app}, {name: config, mountPath: /etc/worker}]
      volumes: [{name: programs, configMap: {name: programs}}, {name: config, configMap: {name: worker}}]
