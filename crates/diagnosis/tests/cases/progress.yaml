# A wait is no fault until it is overdue or an attempt has failed. The time is 01:00:00.
shared:
- {kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "True"}]}}
templates:
- &web {kind: Deployment, metadata: {name: web, namespace: default, uid: w}, spec: {replicas: 1}, status: {readyReplicas: 1}}
- &of-web [{kind: Deployment, name: web, uid: w, controller: true}]
- &old-set {kind: ReplicaSet, metadata: {name: old, namespace: default, uid: old, ownerReferences: *of-web, annotations: {deployment.kubernetes.io/revision: "1"}}, spec: {replicas: 1}, status: {readyReplicas: 1}}
- &new-set {kind: ReplicaSet, metadata: {name: new, namespace: default, uid: new, ownerReferences: *of-web, annotations: {deployment.kubernetes.io/revision: "2"}}, spec: {replicas: 1}}
- &old {name: old-1, namespace: default, uid: o, creationTimestamp: "2026-01-01T00:10:00Z", ownerReferences: [{kind: ReplicaSet, name: old, uid: old, controller: true}]}
- &probed {nodeName: n1, containers: [{name: c, readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 2}}]}
- &quick-old-pod {kind: Pod, metadata: *old, spec: *probed, status: {phase: Running, conditions: [{type: Ready, status: "True", lastTransitionTime: "2026-01-01T00:10:03Z"}]}}
- &slow-old-pod {kind: Pod, metadata: *old, spec: *probed, status: {phase: Running, conditions: [{type: Ready, status: "True", lastTransitionTime: "2026-01-01T00:10:50Z"}]}}
- &new {name: new-1, namespace: default, uid: n, creationTimestamp: "2026-01-01T00:59:19Z", ownerReferences: [{kind: ReplicaSet, name: new, uid: new, controller: true}]}
- &starting {phase: Running, conditions: [{type: Ready, status: "False"}], containerStatuses: [{name: c, ready: false, started: true, restartCount: 0, state: {running: {startedAt: "2026-01-01T00:59:20Z"}}}]}
- &new-pod {kind: Pod, metadata: *new, spec: *probed, status: *starting}
- &refused {kind: Event, metadata: {name: e, namespace: default}, involvedObject: {kind: Pod, namespace: default, name: new-1, uid: n}, reason: Unhealthy, lastTimestamp: "2026-01-01T00:59:58Z", message: "Readiness probe failed: dial tcp 10.0.0.5:80: connect: connection refused"}
- &set {kind: StatefulSet, metadata: {name: db, namespace: default, uid: s}, spec: {replicas: 2, minReadySeconds: 300}, status: {readyReplicas: 1}}
- &of-set [{kind: StatefulSet, name: db, uid: s, controller: true}]
cases:
- about: the new Pod is no slower than its predecessor
  why: Deployment/default/web
  answer: none InProgress
  says: ["readiness probe", '"change":null', '"next":[]']
  objects: [*web, *old-set, *new-set, *slow-old-pod, *new-pod, *refused]
- about: a scan counts no fault for it
  why: /default/
  scan: []
  says: ['"inProgress":[{']
  objects: [*web, *old-set, *new-set, *slow-old-pod, *new-pod, *refused]
- about: its predecessor was much quicker
  why: Deployment/default/web
  answer: workload Unhealthy
  objects: [*web, *old-set, *new-set, *quick-old-pod, *new-pod, *refused]
- about: it has opened no port yet, and its log advances
  why: Deployment/default/web
  answer: none InProgress
  objects: [*web, *old-set, *new-set, *quick-old-pod, *new-pod, *refused]
  observed: {the sockets of new-1: [], the log of new-1/c: "2026-01-01T00:59:50Z migration 4 of 10\n2026-01-01T00:59:55Z migration 5 of 10\n"}
- about: its log only repeats itself
  why: Deployment/default/web
  answer: workload Unhealthy
  objects: [*web, *old-set, *new-set, *quick-old-pod, *new-pod, *refused]
  observed: {the sockets of new-1: [], the log of new-1/c: "2026-01-01T00:59:50Z waiting\n2026-01-01T00:59:55Z waiting\n"}
- about: it is within its probe's initial delay
  why: Deployment/default/web
  answer: none InProgress
  objects: [*web, *old-set, *new-set, *quick-old-pod, {kind: Pod, metadata: *new, spec: {nodeName: n1, containers: [{name: c, readinessProbe: {tcpSocket: {port: 80}, initialDelaySeconds: 60}}]}, status: *starting}]
- about: it has opened another port, so that waiting does not help
  why: Deployment/default/web
  answer: workload Unhealthy
  objects: [*web, *old-set, *new-set, *slow-old-pod, *new-pod, *refused]
  observed: {the sockets of new-1: [{address: 0.0.0.0, port: 8080, protocol: TCP}]}
- about: the rollout has passed its deadline
  why: Deployment/default/web
  answer: workload Unhealthy
  objects:
  - {kind: Deployment, metadata: {name: web, namespace: default, uid: w}, spec: {replicas: 1}, status: {readyReplicas: 1, conditions: [{type: Progressing, status: "False", reason: ProgressDeadlineExceeded}]}}
  - *old-set
  - *new-set
  - *slow-old-pod
  - *new-pod
  - *refused
- about: the strategy Recreate waits for an old Pod within its grace period
  why: Deployment/default/web
  answer: none InProgress
  says: [old-1 is terminating]
  objects:
  - {kind: Deployment, metadata: {name: web, namespace: default, uid: w}, spec: {replicas: 1, strategy: {type: Recreate}}}
  - {kind: ReplicaSet, metadata: {name: old, namespace: default, uid: old, ownerReferences: *of-web}, spec: {replicas: 0}}
  - {kind: Pod, metadata: {name: old-1, namespace: default, uid: o, deletionTimestamp: "2026-01-01T01:01:00Z", ownerReferences: [{kind: ReplicaSet, name: old, uid: old, controller: true}]}, spec: *probed}
- about: a StatefulSet waits out minReadySeconds
  why: StatefulSet/default/db
  answer: none InProgress
  says: ["minReadySeconds, 300 s"]
  objects: [*set, {kind: Pod, metadata: {name: db-0, namespace: default, uid: d, ownerReferences: *of-set}, spec: *probed, status: {phase: Running, conditions: [{type: Ready, status: "True", lastTransitionTime: "2026-01-01T00:59:00Z"}]}}]
- about: the readiness probe of a sidecar keeps failing
  why: Pod/default/p
  answer: workload Unhealthy
  says: [Container proxy]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p}
    spec: {nodeName: n1, initContainers: [{name: proxy, restartPolicy: Always, readinessProbe: {tcpSocket: {port: 15021}}}], containers: [{name: c}]}
    status: {phase: Running, conditions: [{type: Initialized, status: "True"}, {type: Ready, status: "False"}], initContainerStatuses: [{name: proxy, ready: false, started: true, state: {running: {startedAt: "2026-01-01T00:50:00Z"}}}], containerStatuses: [{name: c, ready: true, state: {running: {startedAt: "2026-01-01T00:50:01Z"}}}]}
  - {kind: Event, metadata: {name: e}, involvedObject: {kind: Pod, name: p, uid: p}, reason: Unhealthy, lastTimestamp: "2026-01-01T00:59:58Z", message: "Readiness probe failed: connection refused"}
