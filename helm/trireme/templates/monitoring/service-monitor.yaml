{{- with .Values.monitoring.serviceMonitor }}
{{- if .enabled }}
{{- $component := list $ "metrics" }}
{{- $secret := printf "%s-pki-monitoring" (include "trireme.fullname" $) }}
# Selects all Pods of the release. A port applies to those that have a container port of its name.
apiVersion: v1
kind: Service
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: trireme
    app.kubernetes.io/instance: {{ $.Release.Name | quote }}
  ports:
    - { name: https, port: 443, targetPort: https }
    - { name: store-metrics, port: 2381, targetPort: store-metrics }
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "trireme.selectorLabels" $component | nindent 6 }}
  endpoints:
    {{- range $port, $ca := dict "https" "ca.crt" "store-metrics" "store-ca.crt" }}
    - port: {{ $port }}
      scheme: https
      interval: {{ $.Values.monitoring.serviceMonitor.interval }}
      tlsConfig:
        # Pods are scraped by address. This is the one name that all their certificates have.
        serverName: localhost
        ca:
          secret: { name: {{ $secret }}, key: {{ $ca }} }
        cert:
          secret: { name: {{ $secret }}, key: monitoring.crt }
        keySecret: { name: {{ $secret }}, key: monitoring.key }
    {{- end }}
{{- end }}
{{- end }}
