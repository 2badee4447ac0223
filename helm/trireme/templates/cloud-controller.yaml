{{- if .Values.cloudController.enabled }}
{{- $component := list . "cloud-controller" }}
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
          command: [trireme-cloud-controller]
          args:
            - --cloud-provider={{ .Values.cloudController.provider }}
            {{- if ne .Values.cloudController.provider "none" }}
            {{- include "trireme.databaseFlags" . | nindent 12 }}
            {{- end }}
            {{- include "trireme.clientFlags" $component | nindent 12 }}
            {{- include "trireme.metricsFlags" "cloud-controller" | nindent 12 }}
            {{- include "trireme.commonFlags" (list . .Values.cloudController) | nindent 12 }}
          env:
            {{- include "trireme.spanNamesEnv" . | nindent 12 }}
          ports:
            - { name: https, containerPort: 10258 }
          {{- include "trireme.probes" (list "HTTPS" "https") | nindent 10 }}
          volumeMounts:
            - { name: pki, mountPath: /trireme/pki, readOnly: true }
            - { name: database, mountPath: /trireme/database, readOnly: true }
            {{- with .Values.cloudController.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- include "trireme.pkiVolume" $component | nindent 8 }}
        {{- include "trireme.databaseVolume" . | nindent 8 }}
        {{- with .Values.cloudController.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
