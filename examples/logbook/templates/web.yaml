{{- $name := printf "%s-web" .Release.Name }}
{{- $labels := include "logbook.labels" (list .Release.Name "web") }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  nginx.conf: |
    daemon off;
    pid /tmp/nginx.pid;
    events {}
    http {
      access_log off;
      client_body_temp_path /tmp/body;
      fastcgi_temp_path /tmp/fastcgi;
      proxy_temp_path /tmp/proxy;
      scgi_temp_path /tmp/scgi;
      uwsgi_temp_path /tmp/uwsgi;
      server {
        listen 8080;
        root /site;
        index entries.txt;
        location = /healthz { return 200; }
      }
    }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "logbook.securityContext" . | nindent 6 }}
      containers:
        - name: nginx
          image: {{ .Values.web.image }}
          {{- include "logbook.container" . | nindent 10 }}
          command: [nginx, -e, stderr, -c, /config/nginx.conf]
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
          resources:
            requests: {cpu: {{ .Values.web.cpu }}}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: site, mountPath: /site, readOnly: true}
        # Renders the latest entries for nginx to serve.
        - name: render
          {{- include "logbook.psql" . | nindent 10 }}
          command: [sh, -c]
          args:
            - |
              trap exit TERM
              while true; do
                psql --output=/site/new --command='SELECT * FROM entries ORDER BY at DESC LIMIT 50' && mv /site/new /site/entries.txt
                sleep 3 & wait
              done
          volumeMounts:
            - {name: site, mountPath: /site}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: site
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $name }}}
  minReplicas: {{ .Values.web.minReplicas }}
  maxReplicas: {{ .Values.web.maxReplicas }}
  metrics:
    - type: ContainerResource
      containerResource:
        name: cpu
        container: nginx
        target: {type: Utilization, averageUtilization: {{ .Values.web.utilization }}}
