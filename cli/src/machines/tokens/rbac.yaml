# Installed by `trireme token create`. A cluster that no machine joins has none of these objects.

# Anyone may read the CA's certificate. A joining machine verifies it by its hash.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: "trireme:cluster-info", namespace: kube-public}
rules:
  - {verbs: [get], apiGroups: [""], resources: [configmaps], resourceNames: [cluster-info]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: "trireme:cluster-info", namespace: kube-public}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "trireme:cluster-info"}
subjects:
  - {kind: User, name: "system:anonymous"}
---
# A token's holder reads the settings, checks that its name is free, and gets a node's certificate.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: "trireme:joining-node", namespace: kube-system}
rules:
  - {verbs: [get], apiGroups: [""], resources: [configmaps], resourceNames: [trireme-nodes]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: "trireme:joining-node", namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "trireme:joining-node"}
subjects:
  - {kind: Group, name: "system:bootstrappers:trireme"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "trireme:joining-node"}
rules:
  - {verbs: [get], apiGroups: [""], resources: [nodes]}
  - {verbs: [create, get], apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests]}
  - {verbs: [create], apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests/nodeclient]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "trireme:joining-node"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "trireme:joining-node"}
subjects:
  - {kind: Group, name: "system:bootstrappers:trireme"}
---
# Every machine's agent reads the list of API servers.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: "trireme:control-plane-reader", namespace: kube-system}
rules:
  - {verbs: [get], apiGroups: [""], resources: [configmaps], resourceNames: [trireme-control-plane]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: "trireme:control-plane-reader", namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "trireme:control-plane-reader"}
subjects:
  - {kind: Group, name: "system:nodes"}
  - {kind: User, name: "system:kube-proxy"}
---
# A node renews its own certificates, and gets those of the services that run on it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "trireme:node-certificates"}
rules:
  - verbs: [create]
    apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests/selfnodeclient, certificatesigningrequests/selfnodeserver]
  - verbs: [create]
    apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests/nodeagent]
    resourceNames: ["trireme:network", "system:kube-proxy", "trireme:local-path"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "trireme:node-certificates"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "trireme:node-certificates"}
subjects:
  - {kind: Group, name: "system:nodes"}
---
# The controller approves those requests, unless they name an address of the API server.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "trireme:node-certificate-approver"}
rules:
  - verbs: [approve]
    apiGroups: [certificates.k8s.io]
    resources: [signers]
    resourceNames: [kubernetes.io/kubelet-serving, kubernetes.io/kube-apiserver-client]
  - {verbs: [get], apiGroups: ["", discovery.k8s.io], resources: [services, endpointslices], resourceNames: [kubernetes]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "trireme:node-certificate-approver"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "trireme:node-certificate-approver"}
subjects:
  - {kind: ServiceAccount, name: certificate-controller, namespace: kube-system}
---
# Every node has the provisioner's identity. With another kind of volume it could read any Secret, or mount another node's files.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: local-path.trireme.io}
spec:
  matchConstraints:
    resourceRules:
      - {operations: [CREATE, UPDATE, DELETE], apiGroups: [""], apiVersions: [v1], resources: [persistentvolumes]}
  matchConditions:
    - {name: provisioner, expression: "request.userInfo.username == 'trireme:local-path'"}
  variables:
    - {name: spec, expression: "(request.operation == 'DELETE' ? oldObject : object).spec"}
  validations:
    - message: the provisioner may write only local-path volumes, without references to Secrets
      expression: >-
        has(variables.spec.csi) && variables.spec.csi.driver == 'local-path.trireme.io' &&
        !has(variables.spec.csi.controllerPublishSecretRef) && !has(variables.spec.csi.controllerExpandSecretRef) &&
        !has(variables.spec.csi.nodeStageSecretRef) && !has(variables.spec.csi.nodePublishSecretRef) &&
        !has(variables.spec.csi.nodeExpandSecretRef)
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: local-path.trireme.io}
spec: {policyName: local-path.trireme.io, validationActions: [Deny]}
