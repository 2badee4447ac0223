apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-entry
spec:
  schedule: {{ .Values.schedule | quote }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      activeDeadlineSeconds: 120
      template:
        spec:
          restartPolicy: OnFailure
          {{- include "logbook.securityContext" . | nindent 10 }}
          containers:
            - name: entry
              {{- include "logbook.psql" . | nindent 14 }}
              command: [psql, "--command=INSERT INTO entries (text) VALUES ('all is well')"]
