{{- $name := printf "%s-db" .Release.Name }}
{{- $labels := include "logbook.labels" (list .Release.Name "database") }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  annotations:
    # The claim outlives the release, and its database keeps this password.
    helm.sh/resource-policy: keep
data:
  password: {{ dig "data" "password" (randAlphaNum 24 | b64enc) $existing }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  clusterIP: None
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: postgres, port: 5432}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "logbook.securityContext" . | nindent 6 }}
      initContainers:
        - name: initdb
          image: {{ .Values.database.image }}
          {{- include "logbook.container" . | nindent 10 }}
          command: [sh, -ec]
          # The rename makes an interrupted initialization start over.
          args:
            - |
              if [ ! -d /data/pg ]; then
                rm -rf /data/new
                initdb --pgdata=/data/new --username=postgres --pwfile=/secret/password --auth=scram-sha-256 --no-locale --encoding=UTF8
                echo 'host all all all scram-sha-256' >> /data/new/pg_hba.conf
                mv /data/new /data/pg
              fi
              chmod 700 /data/pg
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /secret}
      containers:
        - name: postgres
          image: {{ .Values.database.image }}
          {{- include "logbook.container" . | nindent 10 }}
          command: [postgres, -D, /data/pg, -h, "*", -k, /tmp]
          ports:
            - {name: postgres, containerPort: 5432}
          readinessProbe:
            exec:
              command: [pg_isready, --host=/tmp]
            periodSeconds: 2
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: secret
          secret: {secretName: {{ $name }}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: {{ .Values.database.storage }}}
