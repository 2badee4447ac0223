{{- $component := list . "cli" }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "trireme.metadata" (list . "test") | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    {{- include "trireme.pod" $component | nindent 4 }}
      restartPolicy: Never
      containers:
        - {{- include "trireme.container" $component | nindent 10 }}
          command: [sh, -ec]
          args:
            - |
              {{- .Files.Get "files/test.sh" | trim | nindent 14 }}
          env:
            - { name: KUBECONFIG, value: /trireme/pki/cli.kubeconfig }
            - { name: HOME, value: /tmp }
            - { name: RECORDER, value: {{ .Values.recorder.enabled | quote }} }
          volumeMounts:
            - { name: pki, mountPath: /trireme/pki, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tmp, emptyDir: {} }
        {{- include "trireme.pkiVolume" $component | nindent 8 }}
