{{- if .Values.nats.enabled }}
{{- $component := list . "nats" }}
# One server is enough: while it is unavailable, API servers read from the store.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  # Two servers at once would separate the publisher from the subscribers.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "trireme.selectorLabels" $component | nindent 6 }}
  template:
    {{- include "trireme.pod" $component | nindent 4 }}
      containers:
        - {{- include "trireme.container" $component | nindent 10 }}
          # NATS reads its certificate only at startup and on SIGHUP, and the PKI Job may have renewed it.
          command: [sh, -c]
          args:
            - (while sleep 86400; do kill -HUP 1; done) & exec nats-server --config=/trireme/pki/nats.conf
          ports:
            - { name: client, containerPort: 4222 }
          volumeMounts:
            - { name: pki, mountPath: /trireme/pki, readOnly: true }
      volumes:
        {{- include "trireme.pkiVolume" (list . "bus") | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  selector:
    {{- include "trireme.selectorLabels" $component | nindent 4 }}
  ports:
    - { name: client, port: 4222 }
{{- end }}
