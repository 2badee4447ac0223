{{- if .Values.jaeger.enabled }}
{{- $component := list . "jaeger" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "trireme.selectorLabels" $component | nindent 6 }}
  template:
    {{- include "trireme.pod" $component | nindent 4 }}
      containers:
        - {{- include "trireme.container" $component | nindent 10 }}
          args: [--config=env:CONFIG]
          # Not a ConfigMap, so that a change replaces the Pod.
          env:
            - name: CONFIG
              value: |
                {{- .Files.Get "files/jaeger.yaml" | trim | nindent 16 }}
          ports:
            - { name: otlp, containerPort: 4317 }
            - { name: ui, containerPort: 16686 }
          readinessProbe:
            httpGet: { path: /status, port: 13133 }
            periodSeconds: 5
            timeoutSeconds: 10
---
apiVersion: v1
kind: Service
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  selector:
    {{- include "trireme.selectorLabels" $component | nindent 4 }}
  ports:
    - { name: otlp, port: 4317, appProtocol: grpc }
    - { name: ui, port: 16686 }
{{- end }}
