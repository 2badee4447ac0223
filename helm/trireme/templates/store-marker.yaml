{{- $flag := printf "--mark-store-started=%s-apiserver:6443" (include "trireme.fullname" .) }}
{{- $spec := include "trireme.pkiJob" (list . "pki-renewal" $flag) }}
{{- $metadata := include "trireme.metadata" (list . "marker") | fromYaml }}
# Records that the store has data, so that no empty one starts after its volumes were lost. It is no hook, because a hook would
# make `helm install` wait for the API. A Job cannot be changed, so its name follows its spec.
apiVersion: batch/v1
kind: Job
metadata:
  {{- set $metadata "name" (printf "%s-%s" $metadata.name (sha256sum $spec | trunc 6)) | toYaml | nindent 2 }}
spec:
  {{- $spec | nindent 2 }}
