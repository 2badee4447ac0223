{{- $hook := dict
  "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback"
  "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded"
}}
{{ include "trireme.pkiAccount" (list . "pki" $hook) }}
---
# Generates the keys and certificates that are missing, and keeps all others.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "trireme.metadata" (list . "pki") | nindent 2 }}
  annotations:
    {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "1"
spec:
  {{- include "trireme.pkiJob" (list . "pki") | nindent 2 }}
