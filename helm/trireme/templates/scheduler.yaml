{{- $component := list . "scheduler" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  replicas: {{ .Values.scheduler.replicas }}
  selector:
    matchLabels:
      {{- include "trireme.selectorLabels" $component | nindent 6 }}
  template:
    {{- include "trireme.pod" $component | nindent 4 }}
      containers:
        - {{- include "trireme.container" $component | nindent 10 }}
          command: [trireme-scheduler]
          args:
            {{- include "trireme.clientFlags" $component | nindent 12 }}
            {{- include "trireme.metricsFlags" "scheduler" | nindent 12 }}
            {{- include "trireme.commonFlags" (list . .Values.scheduler) | nindent 12 }}
          env:
            {{- include "trireme.spanNamesEnv" . | nindent 12 }}
          ports:
            - { name: https, containerPort: 10259 }
          {{- include "trireme.probes" (list "HTTPS" "https") | nindent 10 }}
          volumeMounts:
            - { name: pki, mountPath: /trireme/pki, readOnly: true }
      volumes:
        {{- include "trireme.pkiVolume" $component | nindent 8 }}
