{{- $component := list . "apiserver" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  replicas: {{ .Values.apiserver.replicas }}
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  selector:
    matchLabels:
      {{- include "trireme.selectorLabels" $component | nindent 6 }}
  template:
    {{- include "trireme.pod" $component | nindent 4 }}
      containers:
        - {{- include "trireme.container" $component | nindent 10 }}
          command: [trireme-apiserver]
          args:
            - --advertise-address=$(POD_IP)
            - --service-cluster-ip-range={{ .Values.network.serviceCIDR }}
            # Keeps serving until the host cluster has removed the Pod from the Service.
            - --shutdown-delay-duration=5s
            - --etcd-servers={{ include "trireme.storeMembers" (list . "https://HOST:2379") }}
            - --etcd-cafile=/trireme/pki/store-ca.crt
            - --etcd-certfile=/trireme/pki/apiserver-store-client.crt
            - --etcd-keyfile=/trireme/pki/apiserver-store-client.key
            - --encryption-provider-config=/trireme/pki/encryption.yaml
            - --tls-cert-file=/trireme/pki/apiserver.crt
            - --tls-private-key-file=/trireme/pki/apiserver.key
            - --client-ca-file=/trireme/pki/ca.crt
            - --token-auth-file=/trireme/pki/tokens.csv
            - --service-account-key-file=/trireme/pki/sa.pub
            - --service-account-signing-key-file=/trireme/pki/sa.key
            - --authorization-mode=Node,RBAC
            - --enable-bootstrap-token-auth
            - --kubelet-client-certificate=/trireme/pki/apiserver-kubelet-client.crt
            - --kubelet-client-key=/trireme/pki/apiserver-kubelet-client.key
            - --kubelet-certificate-authority=/trireme/pki/ca.crt
            - --kubelet-preferred-address-types=InternalIP,Hostname
            - --proxy-client-cert-file=/trireme/pki/front-proxy-client.crt
            - --proxy-client-key-file=/trireme/pki/front-proxy-client.key
            - --requestheader-client-ca-file=/trireme/pki/front-proxy-ca.crt
            - --requestheader-allowed-names=front-proxy-client
            - --requestheader-username-headers=X-Remote-User
            - --requestheader-uid-headers=X-Remote-Uid
            - --requestheader-group-headers=X-Remote-Group
            - --requestheader-extra-headers-prefix=X-Remote-Extra-
            {{- if .Values.recorder.enabled }}
            - --audit-policy-file=/trireme/pki/audit-policy.yaml
            - --audit-webhook-config-file=/trireme/pki/audit-webhook.kubeconfig
            - --audit-webhook-batch-max-wait=1s
            - --audit-webhook-batch-throttle-enable=false
            - --audit-webhook-initial-backoff=5s
            - --enable-change-feed
            {{- end }}
            - --enable-checkpoints
            {{- include "trireme.natsFlags" (list . "apiserver-store-client") | trim | nindent 12 }}
            {{- include "trireme.commonFlags" (list . .Values.apiserver) | nindent 12 }}
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: { fieldPath: status.podIP }
          ports:
            - { name: https, containerPort: 6443 }
            - { name: grpc, containerPort: 6444 }
          {{- include "trireme.probes" (list "HTTPS" "https") | nindent 10 }}
          volumeMounts:
            - { name: pki, mountPath: /trireme/pki, readOnly: true }
            - { name: nats, mountPath: /trireme/nats, readOnly: true }
            {{- with .Values.apiserver.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- include "trireme.pkiVolume" $component | nindent 8 }}
        {{- include "trireme.natsVolume" . | nindent 8 }}
        {{- with .Values.apiserver.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
  {{- with .Values.apiserver.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.apiserver.service.type }}
  selector:
    {{- include "trireme.selectorLabels" $component | nindent 4 }}
  ports:
    - name: https
      port: 6443
      {{- with .Values.apiserver.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
    - name: grpc
      port: 6444
---
{{ include "trireme.disruptionBudget" $component }}
