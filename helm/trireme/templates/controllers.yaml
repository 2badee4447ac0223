{{- $component := list . "controllers" }}
{{- $autoscaling := .Values.controllers.autoscaling }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  {{- if not $autoscaling.enabled }}
  replicas: {{ .Values.controllers.replicas }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "trireme.selectorLabels" $component | nindent 6 }}
  template:
    {{- include "trireme.pod" $component | nindent 4 }}
      containers:
        - {{- include "trireme.container" $component | nindent 10 }}
          command: [trireme-controllers]
          args:
            - --allocate-node-cidrs=true
            - --cluster-cidr={{ .Values.network.podCIDR }}
            - --node-monitor-grace-period=40s
            - --root-ca-file=/trireme/pki/ca.crt
            - --service-account-private-key-file=/trireme/pki/sa.key
            - --cluster-signing-cert-file=/trireme/pki/ca.crt
            - --cluster-signing-key-file=/trireme/pki/ca.key
            {{- include "trireme.clientFlags" $component | nindent 12 }}
            {{- include "trireme.metricsFlags" "controllers" | nindent 12 }}
            {{- include "trireme.commonFlags" (list . .Values.controllers) | nindent 12 }}
          env:
            {{- include "trireme.spanNamesEnv" . | nindent 12 }}
          ports:
            - { name: https, containerPort: 10257 }
          {{- include "trireme.probes" (list "HTTPS" "https") | nindent 10 }}
          volumeMounts:
            - { name: pki, mountPath: /trireme/pki, readOnly: true }
      volumes:
        {{- include "trireme.pkiVolume" $component | nindent 8 }}
{{- if $autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: {{ include "trireme.fullname" . }}-controllers
  minReplicas: {{ $autoscaling.minReplicas }}
  maxReplicas: {{ $autoscaling.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: {{ $autoscaling.targetCPUUtilizationPercentage }}
    {{- with $autoscaling.targetBacklog }}
    # A worker that waits for a slow webhook or a slow store uses little CPU, so only its queues show that it is behind.
    - type: Pods
      pods:
        metric:
          name: workqueue_depth
        target:
          type: AverageValue
          averageValue: {{ int . | quote }}
    {{- end }}
{{- end }}
