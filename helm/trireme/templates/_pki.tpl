{{/*
The keys and certificates. `trireme pki` keeps all of them in the Secret FULLNAME-pki, and copies each component's own into
FULLNAME-pki-COMPONENT. Helm does not manage these Secrets, so no upgrade, rollback or uninstall can replace or delete them.
*/}}

{{/* The components that get a Secret, separated by commas. */}}
{{- define "trireme.pkiShares" -}}
admin,cli,monitoring,store,apiserver,scheduler,controllers
{{- if .Values.cloudController.enabled }},cloud-controller{{ end }}
{{- if .Values.recorder.enabled }},recorder{{ end }}
{{- if (.Values.console).enabled }},console{{ end }}
{{- if .Values.nats.enabled }},bus{{ end }}
{{- if .Values.postgres.enabled }},postgres{{ end }}
{{- end }}

{{/* The names and addresses of the API servers, separated by commas. */}}
{{- define "trireme.apiAddresses" -}}
{{- $service := printf "%s-apiserver" (include "trireme.fullname" .) }}
{{- $qualified := printf "%s.%s.svc" $service .Release.Namespace }}
{{- $external := (include "trireme.adminServer" . | urlParse).hostname }}
{{- /* The hosted cluster's `kubernetes` Service has the first address of its range. */}}
{{- $octets := .Values.network.serviceCIDR | splitList "/" | first | splitList "." }}
{{- $inner := append (initial $octets) (last $octets | add1) | join "." }}
{{- $names := list $service $qualified (printf "%s.%s" $qualified .Values.clusterDomain) $external $inner }}
{{- concat $names .Values.apiserver.extraSANs | uniq | join "," }}
{{- end }}

{{/* The spec of a Job that runs `trireme pki`. Takes ($, "NAME", FLAG...), where FULLNAME-NAME is its service account. */}}
{{- define "trireme.pkiJob" -}}
{{- $root := first . }}
{{- $fullname := include "trireme.fullname" $root -}}
backoffLimit: 4
template:
  {{- include "trireme.pod" (list $root "pki") | nindent 2 }}
    serviceAccountName: {{ $fullname }}-{{ index . 1 }}
    restartPolicy: Never
    containers:
      - {{- include "trireme.container" (list $root "pki") | nindent 8 }}
        command: [trireme, pki]
        args:
          # Kubeconfigs name their keys by absolute path, so every component mounts its Secret here.
          - --dir=/trireme/pki
          - --secret={{ $fullname }}-pki
          - --secret-shares={{ include "trireme.pkiShares" $root }}
          - --secret-labels=app.kubernetes.io/name=trireme,app.kubernetes.io/instance={{ $root.Release.Name }}
          - --server=https://{{ $fullname }}-apiserver:6443
          - --admin-server={{ include "trireme.adminServer" $root }}
          - --api-addresses={{ include "trireme.apiAddresses" $root }}
          - --store-members={{ include "trireme.storeMembers" (list $root "NAME=HOST") }}
          - --bus-addresses={{ $fullname }}-nats
          - --recorder-addresses={{ $fullname }}-recorder,localhost
          - --database-addresses={{ $fullname }}-postgres
          - --monitoring
          {{- range rest (rest .) }}
          - {{ . }}
          {{- end }}
        volumeMounts:
          - { name: scratch, mountPath: /trireme }
    volumes:
      - { name: scratch, emptyDir: { medium: Memory } }
{{- end }}

{{/* A service account for such a Job. Takes ($, "NAME", ANNOTATIONS). */}}
{{- define "trireme.pkiAccount" -}}
{{- $root := first . }}
{{- $fullname := include "trireme.fullname" $root }}
{{- $name := printf "%s-%s" $fullname (index . 1) }}
{{- $metadata := include "trireme.metadata" (initial .) | fromYaml | merge (dict "annotations" (last .)) | toYaml -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata | nindent 2 }}
rules:
  # RBAC cannot restrict `create` by name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, update]
    resourceNames:
      - {{ $fullname }}-pki
      {{- range include "trireme.pkiShares" $root | splitList "," }}
      - {{ $fullname }}-pki-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ $root.Release.Namespace | quote }}
{{- end }}
