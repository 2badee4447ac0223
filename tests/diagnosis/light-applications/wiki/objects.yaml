apiVersion: v1
kind: ServiceAccount
metadata: {name: pages}
---
apiVersion: v1
kind: Service
metadata: {name: pages}
spec:
  selector: {app: pages}
  ports: [{port: 80, targetPort: 8081}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: pages}
spec:
  serviceName: pages
  replicas: 1
  selector: {matchLabels: {app: pages}}
  template:
    metadata: {labels: {app: pages}}
    spec:
      serviceAccountName: pages
      nodeSelector: {kubernetes.io/os: linux}
      containers:
        - name: nginx
          image: trireme.test/debian-stack:1
          command: [sh, /app/pages.sh]
          env: [{name: LISTEN_PORT, value: "8081"}, {name: PAGES_DIRECTORY, value: /data}]
          livenessProbe: {tcpSocket: {port: 8081}, periodSeconds: 4}
          volumeMounts: [{name: programs, mountPath: /app}, {name: data, mountPath: /data}]
      volumes: [{name: programs, configMap: {name: programs}}, {name: data, emptyDir: {}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: routes}
data:
  routes.cfg: |
    frontend public
      bind :8080
      default_backend pages
    backend pages
      server main pages:80
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: proxy}
spec:
  replicas: 1
  selector: {matchLabels: {app: proxy}}
  template:
    metadata: {labels: {app: proxy}}
    spec:
      containers:
        - name: haproxy
          image: trireme.test/debian-stack:1
          command: [sh, /app/proxy.sh]
          # With some mutations, HAProxy uses all the CPU time that it gets.
          resources: {requests: {cpu: 1m}, limits: {cpu: 30m}}
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 4}
          volumeMounts: [{name: programs, mountPath: /app}, {name: routes, mountPath: /etc/routes}]
      volumes: [{name: programs, configMap: {name: programs}}, {name: routes, configMap: {name: routes}}]
---
apiVersion: v1
kind: Service
metadata: {name: wiki}
spec:
  selector: {app: proxy}
  ports: [{port: 80, targetPort: 8080}]
