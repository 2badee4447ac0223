{{/*
Names and labels. The helpers that concern one component take the list ($, "COMPONENT").
*/}}

{{/* The prefix of all names. It leaves room for the longest suffix within a CronJob's 52 characters. */}}
{{- define "trireme.fullname" -}}
{{- $default := ternary .Release.Name (printf "%s-trireme" .Release.Name) (contains "trireme" .Release.Name) }}
{{- .Values.fullnameOverride | default $default | replace "." "-" | trunc 40 | trimSuffix "-" }}
{{- end }}

{{- define "trireme.selectorLabels" -}}
{{- $root := first . -}}
app.kubernetes.io/name: trireme
app.kubernetes.io/instance: {{ $root.Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "trireme.labels" -}}
{{- $root := first . -}}
{{ include "trireme.selectorLabels" . }}
app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ $root.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" }}
{{- end }}

{{/* The name, namespace and labels of a component's objects. Labels come last, so that a template can add more. */}}
{{- define "trireme.metadata" -}}
{{- $root := first . -}}
name: {{ include "trireme.fullname" $root }}-{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "trireme.labels" . | nindent 2 }}
{{- end }}

{{/* The DNS domain of the store members' Pods. */}}
{{- define "trireme.storeDomain" -}}
{{ include "trireme.fullname" . }}-store.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* A comma-separated list with one entry per store member. Takes ($, FORMAT), where FORMAT has NAME and HOST. */}}
{{- define "trireme.storeMembers" -}}
{{- $root := first . }}
{{- $entries := list }}
{{- range $ordinal := until (int $root.Values.store.replicas) }}
{{- $name := printf "%s-store-%d" (include "trireme.fullname" $root) $ordinal }}
{{- $host := printf "%s.%s" $name (include "trireme.storeDomain" $root) }}
{{- $entries = append $entries (last $ | replace "NAME" $name | replace "HOST" $host) }}
{{- end }}
{{- join "," $entries }}
{{- end }}

{{- define "trireme.adminServer" -}}
{{ .Values.apiserver.externalURL | default "https://127.0.0.1:7443" }}
{{- end }}
