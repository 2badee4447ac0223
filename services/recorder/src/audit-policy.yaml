# The audit policy for Trireme's recorder: request metadata, without bodies and without routine control plane requests.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  # Heartbeats, and Events, which are recorded with their users anyway.
  - level: None
    verbs: [update, patch]
    resources:
      - {group: coordination.k8s.io, resources: [leases]}
  - level: None
    userGroups: ["system:nodes"]
    resources:
      - {group: "", resources: [nodes/status]}
  - level: None
    verbs: [create, update, patch]
    resources:
      - {group: "", resources: [events]}
      - {group: events.k8s.io, resources: [events]}
  # Discovery, health checks and metrics.
  - level: None
    verbs: [get]
    nonResourceURLs: ["*"]
  # The control plane's reads.
  - level: None
    verbs: [get, list, watch]
    userGroups: ["system:nodes", "system:serviceaccounts:kube-system"]
  - level: None
    verbs: [get, list, watch]
    users:
      - system:apiserver
      - system:cloud-controller-manager
      - system:kube-controller-manager
      - system:kube-dns
      - system:kube-proxy
      - system:kube-scheduler
      - trireme:local-path
      - trireme:metrics-server
      - trireme:recorder
  # Delegated authentication and authorization.
  - level: None
    resources:
      - {group: authentication.k8s.io, resources: [tokenreviews]}
      - {group: authorization.k8s.io, resources: [subjectaccessreviews]}
  - level: Metadata
