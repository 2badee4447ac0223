{{- define "logbook.labels" -}}
app.kubernetes.io/name: logbook
app.kubernetes.io/instance: {{ index . 0 }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{/* Meets the "restricted" Pod Security Standard, together with logbook.container. */}}
{{- define "logbook.securityContext" -}}
securityContext:
  runAsNonRoot: true
  runAsUser: {{ .Values.database.user }}
  fsGroup: {{ .Values.database.user }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "logbook.container" -}}
securityContext:
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}

{{/* A container in which psql connects to the database. */}}
{{- define "logbook.psql" -}}
image: {{ .Values.database.image }}
{{ include "logbook.container" . }}
env:
  - {name: PGHOST, value: {{ .Release.Name }}-db-0.{{ .Release.Name }}-db}
  - {name: PGUSER, value: postgres}
  - {name: PGCONNECT_TIMEOUT, value: "5"}
  - name: PGPASSWORD
    valueFrom:
      secretKeyRef: {name: {{ .Release.Name }}-db, key: password}
{{- end }}
