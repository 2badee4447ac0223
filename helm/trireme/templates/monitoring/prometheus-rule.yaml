{{- if .Values.monitoring.prometheusRule.enabled }}
{{- $selector := printf `namespace="%s", job="%s-metrics"` .Release.Namespace (include "trireme.fullname" .) }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "trireme.metadata" (list . "alerts") | nindent 2 }}
    {{- with .Values.monitoring.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- .Files.Get "files/alerts.yaml" | replace `job="trireme"` $selector | trim | nindent 2 }}
{{- end }}
