{{- if .Values.postgres.enabled }}
{{- $component := list . "postgres" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  serviceName: {{ include "trireme.fullname" . }}-postgres
  selector:
    matchLabels:
      {{- include "trireme.selectorLabels" $component | nindent 6 }}
  template:
    {{- include "trireme.pod" $component | nindent 4 }}
      containers:
        - {{- include "trireme.container" $component | nindent 10 }}
          # PostgreSQL reads its certificate only at startup and on SIGHUP, and the PKI Job may have renewed it.
          command: [sh, -c]
          args:
            - >-
              (while sleep 86400; do kill -HUP 1; done) &
              exec docker-entrypoint.sh postgres
              -c ssl=on -c ssl_cert_file=/trireme/pki/postgres.crt -c ssl_key_file=/trireme/pki/postgres.key
          env:
            - { name: POSTGRES_USER, value: trireme }
            - { name: POSTGRES_PASSWORD_FILE, value: /trireme/pki/database-password }
            # A subdirectory, because PostgreSQL has to own it.
            - { name: PGDATA, value: /var/lib/postgresql/data/pgdata }
          ports:
            - { name: postgres, containerPort: 5432 }
          readinessProbe:
            exec:
              command: [pg_isready, --host=127.0.0.1, --username=trireme]
            periodSeconds: 5
            timeoutSeconds: 10
          volumeMounts:
            - { name: data, mountPath: /var/lib/postgresql/data }
            - { name: socket, mountPath: /var/run/postgresql }
            - { name: tmp, mountPath: /tmp }
            - { name: pki, mountPath: /trireme/pki, readOnly: true }
      volumes:
        - { name: socket, emptyDir: {} }
        - { name: tmp, emptyDir: {} }
        {{- include "trireme.pkiVolume" $component | nindent 8 }}
  volumeClaimTemplates:
    {{- include "trireme.claimTemplate" .Values.postgres.persistence | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  selector:
    {{- include "trireme.selectorLabels" $component | nindent 4 }}
  ports:
    - { name: postgres, port: 5432 }
{{- end }}
