# Services: selector, Pods, EndpointSlices, and Trireme's proxies and DNS, which report their progress in Leases.
shared:
- kind: Node
  metadata: {name: n1, uid: n1}
  status: {conditions: [{type: Ready, status: "True", reason: KubeletReady}]}
- &service
  kind: Service
  metadata: {name: web, namespace: default, uid: s, resourceVersion: "100", creationTimestamp: "2026-01-01T00:00:00Z"}
  spec: {type: ClusterIP, selector: {app: web}, ports: [{port: 80, targetPort: http}]}
- kind: Pod
  metadata: {name: a, namespace: default, uid: a, labels: {app: web, tier: front}}
  spec: {nodeName: n1, containers: [{name: c, ports: [{name: http, containerPort: 8080}]}]}
  status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
- kind: EndpointSlice
  metadata: {name: web-x, namespace: default, uid: e, resourceVersion: "120", creationTimestamp: "2026-01-01T00:59:00Z", labels: {kubernetes.io/service-name: web}}
  endpoints: [{addresses: [10.0.0.2], conditions: {ready: true}}]
- kind: Lease
  metadata: {name: trireme-proxy-n1, namespace: kube-system, uid: p, labels: {trireme.dev/lease: proxy}, annotations: {trireme.dev/synced-revision: "130"}}
  spec: {holderIdentity: n1, leaseDurationSeconds: 30, renewTime: "2026-01-01T00:59:55.000000Z"}
- kind: Lease
  metadata: {name: trireme-dns-host, namespace: kube-system, uid: n, labels: {trireme.dev/lease: dns}, annotations: {trireme.dev/synced-revision: "130"}}
  spec: {holderIdentity: host, leaseDurationSeconds: 30, renewTime: "2026-01-01T00:59:55.000000Z"}
cases:
- about: it has an endpoint, and its proxy rules and DNS record are programmed
  why: Service/default/web
  answer: none Healthy
- about: its selector matches nothing
  why: Service/default/web
  answer: client NoEndpoints
  says: ["app=wbe", "closest match: app=web"]
  objects:
  - {kind: Service, metadata: {name: web, namespace: default, uid: s}, spec: {selector: {app: wbe}}}
- about: it selects the Pods of a Deployment that is scaled to zero
  why: Service/default/web
  answer: client NoEndpoints
  says: ["kubectl scale deployment web --replicas=1"]
  objects:
  - {kind: Pod, metadata: {name: a, namespace: default, uid: a}}
  - {kind: Deployment, metadata: {name: web, namespace: default, uid: d, generation: 1}, spec: {replicas: 0, template: {metadata: {labels: {app: web}}}}, status: {observedGeneration: 1}}
- about: it selects the Pods of a Deployment that no controller has reconciled
  why: Service/default/web
  answer: controllers NotObserved
  objects:
  - {kind: Pod, metadata: {name: a, namespace: default, uid: a}}
  - {kind: Deployment, metadata: {name: web, namespace: default, uid: d, generation: 1}, spec: {replicas: 1, template: {metadata: {labels: {app: web}}}}}
- about: the Pods that it selects are finished or terminating
  why: Service/default/web
  answer: client NoEndpoints
  says: ["no running Pod matches"]
  objects:
  - {kind: Pod, metadata: {name: a, namespace: default, uid: a, labels: {app: web}}, spec: {nodeName: n1}, status: {phase: Succeeded, conditions: [{type: Ready, status: "False", reason: PodCompleted}]}}
  - {kind: Pod, metadata: {name: b, namespace: default, uid: b, labels: {app: web}, deletionTimestamp: "2026-01-01T00:59:50Z"}, spec: {nodeName: n1, containers: [{name: c, ports: [{name: http}]}]}, status: {phase: Running, conditions: [{type: Ready, status: "True"}]}}
  - {kind: EndpointSlice, metadata: {name: web-x, namespace: default, uid: e, labels: {kubernetes.io/service-name: web}}, endpoints: [{conditions: {ready: false, serving: true, terminating: true}, targetRef: {kind: Pod, uid: b}}]}
- about: its Pods are not ready for an unrelated reason
  why: Service/default/web
  answer: image ImagePullBackOff
  objects:
  - {kind: Pod, metadata: {name: a, namespace: default, uid: a, labels: {app: web}}, spec: {nodeName: n1}, status: {phase: Pending, conditions: [{type: Ready, status: "False"}], containerStatuses: [{name: c, state: {waiting: {reason: ImagePullBackOff}}}]}}
- about: no Pod has its named target port
  why: Service/default/web
  answer: client TargetPortNotFound
  objects:
  - {kind: Service, metadata: {name: web, namespace: default, uid: s}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: htpp}]}}
- about: its target port number differs from the one that its Pods declare
  why: Service/default/web
  answer: none Healthy
  says: ["targetPort is 80, and the Pods declare 8080"]
  objects:
  - {kind: Service, metadata: {name: web, namespace: default, uid: s, creationTimestamp: "2026-01-01T00:00:00Z"}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 80}]}}
- about: its Pods are ready, but no slice lists them as ready
  why: Service/default/web
  answer: controllers EndpointsNotWritten
  objects:
  - {kind: EndpointSlice, metadata: {name: web-x, namespace: default, uid: e, labels: {kubernetes.io/service-name: other}}}
- about: it waits for an external address
  why: Service/default/web
  answer: cloud-controller LoadBalancerPending
  objects:
  - {kind: Service, metadata: {name: web, namespace: default, uid: s}, spec: {type: LoadBalancer, selector: {app: nothing}}, status: {loadBalancer: {}}}
- about: a node's proxy has stopped renewing its Lease
  why: Service/default/web
  answer: proxy ProxySilent
  says: ["node n1"]
  objects:
  - {kind: Lease, metadata: {name: trireme-proxy-n1, namespace: kube-system, uid: p, labels: {trireme.dev/lease: proxy}}, spec: {renewTime: "2026-01-01T00:58:00.000000Z"}}
- about: a node's proxy is running, but has not synced the slice
  why: Service/default/web
  answer: proxy ProxyBehind
  objects:
  - {kind: Lease, metadata: {name: trireme-proxy-n1, namespace: kube-system, uid: p, labels: {trireme.dev/lease: proxy}, annotations: {trireme.dev/synced-revision: "110"}}, spec: {renewTime: "2026-01-01T00:59:55.000000Z"}}
- about: the slice changed since the proxy last reported its progress
  why: Service/default/web
  answer: none Healthy
  objects:
  - {kind: EndpointSlice, metadata: {name: web-x, namespace: default, uid: e, resourceVersion: "140", creationTimestamp: "2026-01-01T00:59:54Z", labels: {kubernetes.io/service-name: web}}, endpoints: [{conditions: {ready: true}}]}
- about: the DNS server has stopped renewing its Lease
  why: Service/default/web
  answer: dns DnsSilent
  says: [web.default.svc]
  objects:
  - {kind: Lease, metadata: {name: trireme-dns-host, namespace: kube-system, uid: n, labels: {trireme.dev/lease: dns}}, spec: {renewTime: "2026-01-01T00:50:00.000000Z"}}
- about: the same, but another DNS server is healthy
  why: Service/default/web
  answer: none Healthy
  objects:
  - {kind: Lease, metadata: {name: trireme-dns-other, namespace: kube-system, uid: o, labels: {trireme.dev/lease: dns}}, spec: {renewTime: "2026-01-01T00:50:00.000000Z"}}
- about: an upstream cluster whose CoreDNS is not running
  why: Service/default/web
  answer: dns NoEndpoints
  unseen: [Lease]
  objects:
  - {kind: Service, metadata: {name: kube-dns, namespace: kube-system, uid: k}}
  - {kind: Pod, metadata: {name: coredns-1, namespace: kube-system, uid: c, labels: {k8s-app: kube-dns}}, status: {phase: Pending}}
- about: an upstream cluster with no further information
  why: Service/default/web
  answer: none Healthy
  unseen: [Lease, Node, Event]
- about: its slices still list a deleted Pod
  why: Service/default/web
  answer: controllers EndpointsNotWritten
  objects:
  - {kind: EndpointSlice, metadata: {name: web-x, namespace: default, uid: e, labels: {kubernetes.io/service-name: web}}, endpoints: [{conditions: {ready: true}, targetRef: {kind: Pod, uid: gone}}]}
