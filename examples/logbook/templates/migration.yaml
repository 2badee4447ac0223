apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-migrate
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  activeDeadlineSeconds: 600
  template:
    spec:
      restartPolicy: OnFailure
      {{- include "logbook.securityContext" . | nindent 6 }}
      containers:
        - name: migrate
          {{- include "logbook.psql" . | nindent 10 }}
          command: [sh, -ec]
          args:
            - |
              until pg_isready; do sleep 1; done
              psql --single-transaction --set=ON_ERROR_STOP=1 \
                --command='CREATE TABLE IF NOT EXISTS entries (at timestamp(0) DEFAULT now(), text text NOT NULL)' \
                --command="INSERT INTO entries (text) VALUES ('migrated to revision {{ .Release.Revision }}')"
