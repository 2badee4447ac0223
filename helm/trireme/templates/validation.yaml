{{- /* Rules that involve several values or the installed release. This template renders nothing. */}}

{{- range $name := list "nats" "postgres" "jaeger" }}
{{- $values := index $.Values $name }}
{{- if and $values.enabled (values $values.external | compact) }}
{{- fail (printf "%s.external is set, so %s.enabled must be false" $name $name) }}
{{- end }}
{{- end }}

{{- with .Values.nats.external }}
{{- if and (or .tlsSecret .credentialsSecret) (not .url) }}
{{- fail "nats.external has a Secret but no url" }}
{{- end }}
{{- end }}

{{- $hasProvider := and .Values.cloudController.enabled (ne .Values.cloudController.provider "none") }}
{{- if and (or .Values.recorder.enabled $hasProvider) (not (or .Values.postgres.enabled .Values.postgres.external.url)) }}
{{- fail "the recorder and a cloud provider need a database: set postgres.enabled or postgres.external.url" }}
{{- end }}

{{- $prefixes := list }}
{{- range list .Values.network.podCIDR .Values.network.serviceCIDR }}
{{- $bits := "" }}
{{- range splitList "/" . | first | splitList "." }}
{{- $bits = printf "%s%08b" $bits (atoi .) }}
{{- end }}
{{- $prefixes = append $prefixes (trunc (splitList "/" . | last | atoi) $bits) }}
{{- end }}
{{- if or (hasPrefix (first $prefixes) (last $prefixes)) (hasPrefix (last $prefixes) (first $prefixes)) }}
{{- fail "network.podCIDR and network.serviceCIDR must not overlap" }}
{{- end }}

{{- with .Values.controllers.autoscaling }}
{{- if gt (int .minReplicas) (int .maxReplicas) }}
{{- fail "controllers.autoscaling.minReplicas exceeds maxReplicas" }}
{{- end }}
{{- if and .targetBacklog (not .enabled) }}
{{- fail "controllers.autoscaling.targetBacklog needs controllers.autoscaling.enabled" }}
{{- end }}
{{- end }}

{{- if and .Values.apiserver.service.nodePort (eq .Values.apiserver.service.type "ClusterIP") }}
{{- fail "apiserver.service.nodePort needs the type NodePort or LoadBalancer" }}
{{- end }}

{{- if and .Values.monitoring.prometheusRule.enabled (not .Values.monitoring.serviceMonitor.enabled) }}
{{- fail "monitoring.prometheusRule needs monitoring.serviceMonitor, whose labels the rules select" }}
{{- end }}

{{- /* A member refuses to start with a different member list, so such an upgrade would take the store down. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-store" (include "trireme.fullname" .)) }}
{{- $members := printf "--initial-cluster=%s" (include "trireme.storeMembers" (list $ "NAME=https://HOST:2380")) }}
{{- if not (has $members (first .spec.template.spec.containers).args) }}
{{- fail "store.replicas and clusterDomain cannot be changed: the store's members are fixed at the installation" }}
{{- end }}
{{- end }}
