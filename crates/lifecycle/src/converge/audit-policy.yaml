# The audit policy for Trireme's recorder: request metadata, without bodies and without routine control plane requests.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  # Access to containers and Secrets, which uses `get` too. Of the control plane, only kubelets read Secrets routinely.
  - level: Metadata
    resources:
      - {group: "", resources: [pods/exec, pods/attach, pods/portforward, pods/log, "*/proxy"]}
  - level: Metadata
    userGroups: ["system:serviceaccounts"]
    resources:
      - {group: "", resources: [secrets]}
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
  # Spans.
  - level: None
    verbs: [create]
    resources:
      - {group: history.trireme.dev, resources: [traces]}
  # The stream on which each process reports its actors.
  - level: None
    nonResourceURLs: [/debug/actors/stream]
  # Discovery, health checks and metrics.
  - level: None
    verbs: [get]
    nonResourceURLs: ["*"]
  # The control plane's reads. Service accounts are listed by name, because anyone's may be in kube-system.
  - level: None
    verbs: [get, list, watch]
    userGroups: ["system:nodes"]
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
      - trireme:network
      - trireme:recorder
      - trireme:simulator
      - system:serviceaccount:kube-system:attachdetach-controller
      - system:serviceaccount:kube-system:bootstrap-signer
      - system:serviceaccount:kube-system:certificate-controller
      - system:serviceaccount:kube-system:cloud-provider
      - system:serviceaccount:kube-system:clusterrole-aggregation-controller
      - system:serviceaccount:kube-system:cronjob-controller
      - system:serviceaccount:kube-system:daemon-set-controller
      - system:serviceaccount:kube-system:deployment-controller
      - system:serviceaccount:kube-system:device-taint-eviction-controller
      - system:serviceaccount:kube-system:disruption-controller
      - system:serviceaccount:kube-system:endpoint-controller
      - system:serviceaccount:kube-system:endpointslice-controller
      - system:serviceaccount:kube-system:endpointslicemirroring-controller
      - system:serviceaccount:kube-system:ephemeral-volume-controller
      - system:serviceaccount:kube-system:expand-controller
      - system:serviceaccount:kube-system:generic-garbage-collector
      - system:serviceaccount:kube-system:horizontal-pod-autoscaler
      - system:serviceaccount:kube-system:job-controller
      - system:serviceaccount:kube-system:kube-apiserver-serving-clustertrustbundle-publisher
      - system:serviceaccount:kube-system:kube-controller-manager
      - system:serviceaccount:kube-system:kube-scheduler
      - system:serviceaccount:kube-system:leader-election-controller
      - system:serviceaccount:kube-system:legacy-service-account-token-cleaner
      - system:serviceaccount:kube-system:namespace-controller
      - system:serviceaccount:kube-system:node-controller
      - system:serviceaccount:kube-system:persistent-volume-binder
      - system:serviceaccount:kube-system:pod-garbage-collector
      - system:serviceaccount:kube-system:podcertificaterequestcleaner
      - system:serviceaccount:kube-system:pv-protection-controller
      - system:serviceaccount:kube-system:pvc-protection-controller
      - system:serviceaccount:kube-system:replicaset-controller
      - system:serviceaccount:kube-system:replication-controller
      - system:serviceaccount:kube-system:resource-claim-controller
      - system:serviceaccount:kube-system:resourcequota-controller
      - system:serviceaccount:kube-system:root-ca-cert-publisher
      - system:serviceaccount:kube-system:route-controller
      - system:serviceaccount:kube-system:selinux-warning-controller
      - system:serviceaccount:kube-system:service-account-controller
      - system:serviceaccount:kube-system:service-cidrs-controller
      - system:serviceaccount:kube-system:service-controller
      - system:serviceaccount:kube-system:statefulset-controller
      - system:serviceaccount:kube-system:storage-version-migrator-controller
      - system:serviceaccount:kube-system:token-cleaner
      - system:serviceaccount:kube-system:ttl-after-finished-controller
      - system:serviceaccount:kube-system:ttl-controller
      - system:serviceaccount:kube-system:validatingadmissionpolicy-status-controller
      - system:serviceaccount:kube-system:volumeattributesclass-protection-controller
  # The agents follow these, with the administrator's token.
  - level: None
    verbs: [get, watch]
    users: [admin]
    namespaces: [kube-system]
    resources:
      - {group: "", resources: [secrets], resourceNames: [trireme-specification]}
      - {group: "", resources: [configmaps], resourceNames: [trireme-control-plane]}
  # Delegated authentication and authorization.
  - level: None
    resources:
      - {group: authentication.k8s.io, resources: [tokenreviews]}
      - {group: authorization.k8s.io, resources: [subjectaccessreviews]}
  - level: Metadata
