# Trireme's network service, under the name by which scripts find kind's network. kind looks for the next two lines.
# would you kindly template this file
# would you kindly patch this file
apiVersion: v1
kind: ServiceAccount
metadata: {name: kindnet, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: kindnet}
rules:
  - {apiGroups: [""], resources: [namespaces, nodes, pods], verbs: [list, watch]}
  - {apiGroups: [""], resources: [services], resourceNames: [kube-dns], verbs: [list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: kindnet}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: kindnet}
subjects: [{kind: ServiceAccount, name: kindnet, namespace: kube-system}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: kindnet
  namespace: kube-system
  labels: {app: kindnet, k8s-app: kindnet, tier: node}
spec:
  selector:
    matchLabels: {app: kindnet}
  template:
    metadata:
      labels: {app: kindnet, k8s-app: kindnet, tier: node}
    spec:
      serviceAccountName: kindnet
      hostNetwork: true
      priorityClassName: system-node-critical
      tolerations: [{operator: Exists}]
      containers:
        - name: kindnet-cni
          image: trireme.local/system:kind
          command:
            - trireme-network
            - --hostname-override=$(NODE_NAME)
            - "--cluster-cidr={{ .PodSubnet }}"
            - --cni-bin-dir=/opt/cni/bin
            # kind adds this variable. The `kubernetes` Service would need a proxy.
            - --master=https://$(CONTROL_PLANE_ENDPOINT)
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          resources:
            requests: {cpu: 100m, memory: 50Mi}
          # It sets sysctls.
          securityContext: {privileged: true}
          volumeMounts:
            - {name: configuration, mountPath: /etc/cni/net.d}
            - {name: addresses, mountPath: /var/lib/cni/networks}
            - {name: plugins, mountPath: /opt/cni/bin, readOnly: true}
      volumes:
        - name: configuration
          hostPath: {path: /etc/cni/net.d}
        - name: addresses
          hostPath: {path: /var/lib/cni/networks, type: DirectoryOrCreate}
        - name: plugins
          hostPath: {path: /opt/cni/bin}
