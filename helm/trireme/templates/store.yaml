{{- $component := list . "store" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  replicas: {{ .Values.store.replicas }}
  serviceName: {{ include "trireme.fullname" . }}-store
  # No member is ready before a majority runs. Updates still replace one member at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "trireme.selectorLabels" $component | nindent 6 }}
  template:
    {{- include "trireme.pod" $component | nindent 4 }}
      containers:
        - {{- include "trireme.container" $component | nindent 10 }}
          command: [trireme-store]
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/trireme/store
            - --initial-cluster={{ include "trireme.storeMembers" (list . "NAME=https://HOST:2380") }}
            - --initial-cluster-token={{ include "trireme.fullname" . }}
            - --started-marker=/trireme/pki/store-started
            - --quota-backend-bytes={{ int64 .Values.store.quotaBytes }}
            - --listen-client-urls=https://0.0.0.0:2379
            - --advertise-client-urls=https://$(POD_NAME).{{ include "trireme.storeDomain" . }}:2379
            - --cert-file=/trireme/pki/store-$(POD_NAME).crt
            - --key-file=/trireme/pki/store-$(POD_NAME).key
            - --client-cert-auth=true
            - --trusted-ca-file=/trireme/pki/store-ca.crt
            - --listen-peer-urls=https://0.0.0.0:2380
            - --initial-advertise-peer-urls=https://$(POD_NAME).{{ include "trireme.storeDomain" . }}:2380
            - --peer-cert-file=/trireme/pki/store-$(POD_NAME).crt
            - --peer-key-file=/trireme/pki/store-$(POD_NAME).key
            - --peer-trusted-ca-file=/trireme/pki/store-ca.crt
            - --listen-metrics-urls=https://0.0.0.0:2381
            - --metrics-trusted-ca-file=/trireme/pki/ca.crt
            {{- include "trireme.natsFlags" (list . "store-$(POD_NAME)") | trim | nindent 12 }}
            {{- include "trireme.commonFlags" (list . .Values.store) | nindent 12 }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: store-metrics, containerPort: 2381 }
          {{- include "trireme.probes" (list "HTTPS" "store-metrics") | nindent 10 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/trireme }
            - { name: pki, mountPath: /trireme/pki, readOnly: true }
            - { name: nats, mountPath: /trireme/nats, readOnly: true }
      volumes:
        {{- include "trireme.pkiVolume" $component | nindent 8 }}
        {{- include "trireme.natsVolume" . | nindent 8 }}
  volumeClaimTemplates:
    {{- include "trireme.claimTemplate" .Values.store.persistence | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  clusterIP: None
  # Members have to find each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "trireme.selectorLabels" $component | nindent 4 }}
  ports:
    - { name: client, port: 2379 }
    - { name: peer, port: 2380 }
---
{{ include "trireme.disruptionBudget" $component }}
