{{- if .Values.recorder.enabled }}
{{- $component := list . "recorder" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  # Two Pods would overwrite each other's address in the hosted cluster's EndpointSlice.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "trireme.selectorLabels" $component | nindent 6 }}
  template:
    {{- include "trireme.pod" $component | nindent 4 }}
      containers:
        - {{- include "trireme.container" $component | nindent 10 }}
          command: [trireme-recorder]
          args:
            - --bind-address=0.0.0.0
            - --advertise-address=$(POD_IP)
            - --health-bind-address=0.0.0.0:10264
            - --tls-cert-file=/trireme/pki/recorder-serving.crt
            - --tls-private-key-file=/trireme/pki/recorder-serving.key
            - --tls-ca-file=/trireme/pki/ca.crt
            - --client-ca-file=/trireme/pki/ca.crt
            - --requestheader-client-ca-file=/trireme/pki/front-proxy-ca.crt
            - --requestheader-allowed-names=front-proxy-client
            - --retention={{ .Values.recorder.retention }}
            - --retention-size={{ .Values.recorder.retentionSize }}
            - {{ printf "--jaeger-url=%s" .Values.jaeger.uiURL | quote }}
            {{- include "trireme.databaseFlags" . | nindent 12 }}
            {{- include "trireme.clientFlags" $component | nindent 12 }}
            {{- include "trireme.commonFlags" (list . .Values.recorder) | nindent 12 }}
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: { fieldPath: status.podIP }
          ports:
            - { name: https, containerPort: 4444 }
            - { name: health, containerPort: 10264 }
          {{- include "trireme.probes" (list "HTTP" "health") | nindent 10 }}
          volumeMounts:
            - { name: pki, mountPath: /trireme/pki, readOnly: true }
            - { name: database, mountPath: /trireme/database, readOnly: true }
      volumes:
        {{- include "trireme.pkiVolume" $component | nindent 8 }}
        {{- include "trireme.databaseVolume" . | nindent 8 }}
---
# API servers send their audit events here.
apiVersion: v1
kind: Service
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  selector:
    {{- include "trireme.selectorLabels" $component | nindent 4 }}
  ports:
    - { name: https, port: 4444 }
{{- end }}
