apiVersion: v1
kind: Secret
metadata: {name: catalog-login}
stringData: {password: t4x9q2}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: catalog-settings}
data: {PORT: "8000", DOCUMENT_ROOT: /srv}
---
apiVersion: v1
kind: Service
metadata: {name: catalog}
spec:
  selector: {app: catalog}
  ports: [{port: 80, targetPort: 8000}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: catalog}
spec:
  replicas: 1
  selector: {matchLabels: {app: catalog}}
  template:
    metadata: {labels: {app: catalog}}
    spec:
      containers:
        - name: httpd
          image: trireme.test/debian-stack:1
          command: [sh, /app/catalog.sh]
          envFrom: [{configMapRef: {name: catalog-settings}}]
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: catalog-login, key: password}}}]
          volumeMounts: [{name: programs, mountPath: /app}, {name: data, mountPath: /srv}]
      volumes: [{name: programs, configMap: {name: programs}}, {name: data, emptyDir: {}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: site}
data:
  site.conf: |
    listen 8080;
    location /api/ {
      proxy_pass http://catalog/;
    }
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: nginx
          image: trireme.test/debian-stack:1
          command: [sh, /app/web.sh]
          env: [{name: CATALOG_PASSWORD, valueFrom: {secretKeyRef: {name: catalog-login, key: password}}}]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 4}
          volumeMounts: [{name: programs, mountPath: /app}, {name: site, mountPath: /etc/site}]
      volumes: [{name: programs, configMap: {name: programs}}, {name: site, configMap: {name: site}}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
