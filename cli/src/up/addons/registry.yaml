# `trireme up --registry`, which replaces $PORT and $NODE.
apiVersion: v1
kind: Namespace
metadata:
  name: trireme-registry
  labels:
    # The host network is not part of the baseline.
    pod-security.kubernetes.io/enforce: privileged
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: registry
  namespace: trireme-registry
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 10Gi
---
# The image's own configuration opens a debug port on every interface.
apiVersion: v1
kind: ConfigMap
metadata:
  name: registry
  namespace: trireme-registry
data:
  config.yml: |
    version: 0.1
    log:
      level: info
    storage:
      filesystem:
        rootdirectory: /var/lib/registry
      delete:
        enabled: true
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: registry
  namespace: trireme-registry
spec:
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app: registry
  template:
    metadata:
      labels:
        app: registry
    spec:
      hostNetwork: true
      nodeSelector:
        kubernetes.io/hostname: $NODE
      automountServiceAccountToken: false
      # The registry reads every variable that starts with REGISTRY_ as a setting.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: registry
          image: registry:3.0.0
          command: [registry, serve, /etc/registry/config.yml]
          env:
            - name: REGISTRY_HTTP_ADDR
              value: 127.0.0.1:$PORT
            - name: OTEL_TRACES_EXPORTER
              value: none
          readinessProbe:
            tcpSocket:
              host: 127.0.0.1
              port: $PORT
            periodSeconds: 2
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /etc/registry
            - name: images
              mountPath: /var/lib/registry
      volumes:
        - name: config
          configMap:
            name: registry
        - name: images
          persistentVolumeClaim:
            claimName: registry
---
# KEP-1755: tools such as Tilt find the registry here.
apiVersion: v1
kind: ConfigMap
metadata:
  name: local-registry-hosting
  namespace: kube-public
  labels:
    trireme.dev/add-on: registry
data:
  localRegistryHosting.v1: |
    host: "localhost:$PORT"
