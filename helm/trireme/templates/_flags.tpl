{{/*
Flags that several services share, and the volumes that they refer to.
*/}}

{{/* Logging, tracing, and the component's extraArgs, which come last so that they override. Takes ($, COMPONENT's values). */}}
{{- define "trireme.commonFlags" -}}
{{- $root := first . }}
{{- $jaeger := $root.Values.jaeger }}
{{- $bundled := printf "http://%s-jaeger:4317" (include "trireme.fullname" $root) -}}
- --log-format={{ $root.Values.logFormat }}
{{- with ternary $bundled $jaeger.external.otlpEndpoint $jaeger.enabled }}
- {{ printf "--otlp-endpoint=%s" . | quote }}
- --trace-sampling={{ $jaeger.sampling }}
{{- end }}
{{- with (last .).extraArgs }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The variable for the services that name spans after objects. */}}
{{- define "trireme.spanNamesEnv" -}}
- { name: TRIREME_TRACE_NAMES, value: {{ .Values.jaeger.spanNames | default "workload" | quote }} }
{{- end }}

{{/* The connection to the API servers. Takes ($, "COMPONENT"). */}}
{{- define "trireme.clientFlags" -}}
- --kubeconfig=/trireme/pki/{{ last . }}.kubeconfig
- --resources-endpoint=https://{{ include "trireme.fullname" (first .) }}-apiserver:6444
{{- end }}

{{/* Health and metrics over HTTPS, where the hosted cluster's RBAC decides who reads the metrics. Takes "COMPONENT". */}}
{{- define "trireme.metricsFlags" -}}
- --tls-cert-file=/trireme/pki/{{ . }}-metrics.crt
- --tls-private-key-file=/trireme/pki/{{ . }}-metrics.key
- --client-ca-file=/trireme/pki/ca.crt
- --authorization-kubeconfig=/trireme/pki/{{ . }}.kubeconfig
- --authentication-skip-lookup=true
{{- end }}

{{/* Takes ($, "STEM"): the file name, without extension, of the client certificate for the bundled server. */}}
{{- define "trireme.natsFlags" -}}
{{- $root := first . }}
{{- $external := $root.Values.nats.external }}
{{- if $root.Values.nats.enabled }}
- --nats-url=tls://{{ include "trireme.fullname" $root }}-nats:4222
- --nats-ca-file=/trireme/pki/store-ca.crt
- --nats-cert-file=/trireme/pki/{{ last . }}.crt
- --nats-key-file=/trireme/pki/{{ last . }}.key
{{- else if $external.url }}
- {{ printf "--nats-url=%s" $external.url | quote }}
{{- if $external.tlsSecret }}
- --nats-ca-file=/trireme/nats/ca.crt
- --nats-cert-file=/trireme/nats/tls.crt
- --nats-key-file=/trireme/nats/tls.key
{{- end }}
{{- if $external.credentialsSecret }}
- --nats-creds-file=/trireme/nats/nats.creds
{{- end }}
{{- end }}
{{- end }}

{{/* Empty unless an external server needs credentials. */}}
{{- define "trireme.natsVolume" -}}
- name: nats
  projected:
    defaultMode: 0440
    {{- with list .Values.nats.external.tlsSecret .Values.nats.external.credentialsSecret | compact | uniq }}
    sources:
      {{- range . }}
      - secret: { name: {{ . | quote }} }
      {{- end }}
    {{- end }}
{{- end }}

{{- define "trireme.databaseFlags" -}}
{{- if .Values.postgres.enabled -}}
- --database-url=postgres://trireme@{{ include "trireme.fullname" . }}-postgres/trireme?sslmode=verify-full&sslrootcert=/trireme/pki/ca.crt
- --database-password-file=/trireme/pki/database-password
{{- else -}}
- {{ printf "--database-url=%s" .Values.postgres.external.url | quote }}
{{- if .Values.postgres.external.secret }}
- --database-password-file=/trireme/database/password
{{- end }}
{{- end }}
{{- end }}

{{/* Empty unless an external server needs credentials. */}}
{{- define "trireme.databaseVolume" -}}
- name: database
  projected:
    defaultMode: 0440
    {{- with .Values.postgres.external.secret }}
    sources:
      - secret: { name: {{ . | quote }} }
    {{- end }}
{{- end }}
