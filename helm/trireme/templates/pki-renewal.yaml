{{ include "trireme.pkiAccount" (list . "pki-renewal" dict) }}
---
# Certificates last a year. This renews those that expire within 30 days. Client certificates take effect after a restart.
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "trireme.metadata" (list . "pki-renewal") | nindent 2 }}
spec:
  schedule: {{ .Values.pki.renewalSchedule | quote }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      {{- include "trireme.pkiJob" (list . "pki-renewal") | nindent 6 }}
