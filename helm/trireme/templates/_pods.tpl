{{/*
What all Pods have in common. These helpers take the list ($, "COMPONENT"); the component's values are under its name in
lower camel case.
*/}}

{{/* The top of a Pod template, up to and including the first fields of `spec`. */}}
{{- define "trireme.pod" -}}
{{- $root := first . }}
{{- $values := index $root.Values (last . | camelcase | untitle) | default dict -}}
metadata:
  labels:
    {{- include "trireme.selectorLabels" . | nindent 4 }}
  {{- with $values.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  # Only the PKI Jobs use the host cluster's API.
  automountServiceAccountToken: {{ eq (last .) "pki" }}
  # A Service named trireme-… would otherwise set TRIREME_… variables, which the services read as flags.
  enableServiceLinks: false
  securityContext:
    {{- mergeOverwrite (deepCopy $root.Values.podSecurityContext) ($values.podSecurityContext | default dict) | toYaml | nindent 4 }}
  {{- with $root.Values.image.pullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $root.Values.priorityClassName }}
  priorityClassName: {{ . | quote }}
  {{- end }}
  {{- with pick $values "nodeSelector" "tolerations" "affinity" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  topologySpreadConstraints:
    {{- range $key := list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
    - topologyKey: {{ $key }}
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "trireme.selectorLabels" $ | nindent 10 }}
    {{- end }}
{{- end }}

{{/* The first fields of a container. A component without an image of its own gets Trireme's. */}}
{{- define "trireme.container" -}}
{{- $root := first . }}
{{- $values := index $root.Values (last . | camelcase | untitle) | default dict }}
{{- $tag := $root.Values.image.tag | default $root.Chart.AppVersion -}}
name: {{ last . }}
image: {{ $values.image | default (printf "%s/%s:%s" $root.Values.image.repository (last .) $tag) | quote }}
imagePullPolicy: {{ $root.Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  {{- toYaml $root.Values.securityContext | nindent 2 }}
resources:
  {{- toYaml $values.resources | nindent 2 }}
{{- end }}

{{/* The volume with a component's own keys, which the PKI Job has stored in a Secret. */}}
{{- define "trireme.pkiVolume" -}}
- name: pki
  secret:
    secretName: {{ include "trireme.fullname" (first .) }}-pki-{{ last . }}
    defaultMode: 0440
{{- end }}

{{- define "trireme.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "trireme.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "trireme.selectorLabels" . | nindent 6 }}
{{- end }}

{{/*
Takes the list (SCHEME, PORT). A service has ten minutes to start, for example while the store replays its log. Liveness leaves out
the API server's `etcd` check, because restarting it would not bring the store back.
*/}}
{{- define "trireme.probes" -}}
startupProbe:
  httpGet: { path: /livez, scheme: {{ first . }}, port: {{ last . }} }
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 300
livenessProbe:
  httpGet: { path: "/livez?exclude=etcd", scheme: {{ first . }}, port: {{ last . }} }
  timeoutSeconds: 10
  failureThreshold: 6
readinessProbe:
  httpGet: { path: /readyz, scheme: {{ first . }}, port: {{ last . }} }
  periodSeconds: 2
  timeoutSeconds: 10
  failureThreshold: 5
{{- end }}

{{/* Takes a component's `persistence` values. */}}
{{- define "trireme.claimTemplate" -}}
- metadata:
    name: data
  spec:
    accessModes: [ReadWriteOnce]
    {{- with .storageClass }}
    storageClassName: {{ . | quote }}
    {{- end }}
    resources:
      requests:
        storage: {{ .size }}
{{- end }}
