# kind always applies this file. It has the default StorageClass, and then what the recorder and `trireme why` need.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: standard
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
# Projects name kind's provisioner in classes of their own, so Trireme's serves that name too.
provisioner: rancher.io/local-path
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Delete
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: local-path.trireme.io}
# kind's own volumes ignore fsGroup. It would make PostgreSQL's directory group-writable, which PostgreSQL rejects.
spec: {attachRequired: false, fsGroupPolicy: None}
---
apiVersion: v1
kind: Namespace
metadata:
  name: local-path-storage
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: local-path-provisioner, namespace: local-path-storage}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: local-path-provisioner}
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, watch]}
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [create, delete, get, list, patch, watch]}
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
  - {apiGroups: [""], resources: [events], verbs: [create, patch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: local-path-provisioner}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: local-path-provisioner}
subjects: [{kind: ServiceAccount, name: local-path-provisioner, namespace: local-path-storage}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: local-path-provisioner, namespace: local-path-storage}
spec:
  selector:
    matchLabels: {app: local-path-provisioner}
  template:
    metadata:
      labels: {app: local-path-provisioner}
    spec:
      serviceAccountName: local-path-provisioner
      hostNetwork: true
      priorityClassName: system-node-critical
      tolerations: [{operator: Exists}]
      containers:
        - name: local-path-provisioner
          image: trireme.local/system:kind
          command:
            - trireme-local-path
            - --hostname-override=$(NODE_NAME)
            - --local-path-dir=/var/local-path-provisioner
            - --provisioner-names=rancher.io/local-path,local-path.trireme.io
            - --manage-storage-class=false
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          # It must see what is mounted in a volume, so that it does not delete those files.
          volumeMounts: [{name: volumes, mountPath: /var/local-path-provisioner, mountPropagation: HostToContainer}]
      volumes:
        - name: volumes
          hostPath: {path: /var/local-path-provisioner, type: DirectoryOrCreate}
---
apiVersion: v1
kind: Namespace
metadata:
  name: trireme-system
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "trireme:kind:span-writer"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "trireme:span-writer"}
subjects:
  - {kind: ServiceAccount, name: kindnet, namespace: kube-system}
  - {kind: ServiceAccount, name: kube-proxy, namespace: kube-system}
  - {kind: ServiceAccount, name: local-path-provisioner, namespace: local-path-storage}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "trireme:kind:actor-reporter"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "trireme:actor-reporter"}
subjects:
  - {kind: ServiceAccount, name: kindnet, namespace: kube-system}
  - {kind: ServiceAccount, name: kube-proxy, namespace: kube-system}
  - {kind: ServiceAccount, name: local-path-provisioner, namespace: local-path-storage}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: "trireme:kind:synced", namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "trireme:synced"}
subjects: [{kind: ServiceAccount, name: kube-proxy, namespace: kube-system}]
