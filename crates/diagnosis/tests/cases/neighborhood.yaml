# The edges of use, the history, and advice that could do harm. A case with "scan" has the reasons of a scan's findings.
shared:
- kind: Node
  metadata: {name: n1, uid: n1}
  status: {conditions: [{type: Ready, status: "True"}], nodeInfo: {architecture: amd64}, allocatable: {cpu: "2"}}
- {kind: Namespace, metadata: {name: default, uid: ns, labels: {kubernetes.io/metadata.name: default}}}
templates:
- &running {phase: Running, podIP: 10.0.0.5, conditions: [{type: Ready, status: "True"}], containerStatuses: [{name: c, ready: true, restartCount: 0, state: {running: {startedAt: "2026-01-01T00:10:00Z"}}}]}
- &p {name: p, namespace: default, uid: p, labels: {app: p}, creationTimestamp: "2026-01-01T00:10:00Z"}
- &plain {nodeName: n1, containers: [{name: c}]}
- &pod {kind: Pod, metadata: *p, spec: *plain, status: *running}
- &client {kind: Pod, metadata: *p, spec: {nodeName: n1, containers: [{name: c, env: [{name: DB_URL, value: "http://db"}]}]}, status: *running}
- &db {kind: Pod, metadata: {name: db, namespace: default, uid: db, labels: {app: db}}, spec: *plain, status: *running}
- &service {kind: Service, metadata: {name: db, namespace: default, uid: s}, spec: {clusterIP: 10.96.0.9, selector: {app: db}, ports: [{port: 80, targetPort: 8080, protocol: TCP}]}}
- &slice {kind: EndpointSlice, metadata: {name: db-1, namespace: default, uid: e, labels: {kubernetes.io/service-name: db}}, endpoints: [{conditions: {ready: true}, targetRef: {uid: db}}]}
- &stopped {kind: Deployment, metadata: {name: db, namespace: default, uid: d}, spec: {replicas: 0, template: {metadata: {labels: {app: db}}}}}
- &only-dns {kind: NetworkPolicy, metadata: {name: locked, namespace: default, uid: np}, spec: {podSelector: {}, policyTypes: [Egress], egress: [{ports: [{port: 53, protocol: UDP}]}]}}
- &failing "2026-01-01T00:59:53Z ERROR saving failed\n2026-01-01T00:59:56Z ERROR saving failed\n2026-01-01T00:59:59Z ERROR saving failed\n"
- &web {kind: Deployment, metadata: {name: web, namespace: default, uid: w}, spec: {replicas: 1}, status: {readyReplicas: 1}}
- &of-web [{kind: Deployment, name: web, uid: w, controller: true}]
- &old-set {kind: ReplicaSet, metadata: {name: old, namespace: default, uid: old, ownerReferences: *of-web, annotations: {deployment.kubernetes.io/revision: "1"}}, spec: {replicas: 1}, status: {readyReplicas: 1}}
- &old-pod {kind: Pod, metadata: {name: old-1, namespace: default, uid: o1, ownerReferences: [{kind: ReplicaSet, name: old, uid: old, controller: true}]}, spec: {nodeName: n1, containers: [{name: c, resources: {requests: {cpu: "1"}}}]}, status: *running}
- &new-set {name: new, namespace: default, uid: new, ownerReferences: *of-web, annotations: {deployment.kubernetes.io/revision: "2"}}
- &new-pod {name: new-1, namespace: default, uid: n, ownerReferences: [{kind: ReplicaSet, name: new, uid: new, controller: true}]}
- &lacks-cpu {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/1 nodes are available: 1 Insufficient cpu."}]}
- &fits {containers: [{name: c, resources: {requests: {cpu: 1500m}}}]}
- &huge {containers: [{name: c, resources: {requests: {cpu: "64"}}}]}
cases:
- about: the new Pod would fit without the old one
  why: Deployment/default/web
  answer: scheduler InsufficientCPU
  says: ["maxSurge: 0", "no Pod serves until the new one is ready"]
  objects: [*web, *old-set, *old-pod, {kind: ReplicaSet, metadata: *new-set, spec: {replicas: 1, template: {spec: *fits}}}, {kind: Pod, metadata: *new-pod, spec: *fits, status: *lacks-cpu}]
- about: the old Pod holds a claim that only one Pod may use
  why: Deployment/default/web
  answer: volume ReadWriteOncePodConflict
  says: ["maxSurge: 0"]
  objects:
  - *web
  - *old-set
  - {kind: PersistentVolumeClaim, metadata: {name: rows, namespace: default, uid: c}, spec: {accessModes: [ReadWriteOncePod]}, status: {phase: Bound}}
  - {kind: ReplicaSet, metadata: *new-set, spec: {replicas: 1, template: {spec: &with-claim {containers: [{name: c}], volumes: &rows [{name: v, persistentVolumeClaim: {claimName: rows}}]}}}}
  - {kind: Pod, metadata: {name: old-1, namespace: default, uid: o1, ownerReferences: [{kind: ReplicaSet, name: old, uid: old, controller: true}]}, spec: {nodeName: n1, containers: [{name: c}], volumes: *rows}, status: *running}
  - {kind: Pod, metadata: *new-pod, spec: *with-claim, status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/1 nodes are available: 1 node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode."}]}}
- about: the new Pod fits on no node, so stopping the old one would only end the service
  why: Deployment/default/web
  answer: scheduler InsufficientCPU
  omits: [maxSurge]
  objects: [*web, *old-set, *old-pod, {kind: ReplicaSet, metadata: *new-set, spec: {replicas: 1, template: {spec: *huge}}}, {kind: Pod, metadata: *new-pod, spec: *huge, status: *lacks-cpu}]
- about: the new Pod exceeds the quota on its own
  why: Deployment/default/web
  answer: admission ExceededQuota
  omits: [maxSurge]
  objects:
  - *web
  - *old-set
  - *old-pod
  - kind: ReplicaSet
    metadata: *new-set
    spec: {replicas: 1}
    status: {conditions: [{type: ReplicaFailure, status: "True", message: 'pods "new-1" is forbidden: exceeded quota: q, requested: requests.cpu=3, used: requests.cpu=1, limited: requests.cpu=2'}]}
- about: the quota has room for only one of the two
  why: Deployment/default/web
  answer: admission ExceededQuota
  says: [maxSurge]
  objects:
  - *web
  - *old-set
  - *old-pod
  - kind: ReplicaSet
    metadata: *new-set
    spec: {replicas: 1}
    status: {conditions: [{type: ReplicaFailure, status: "True", message: 'pods "new-1" is forbidden: exceeded quota: q, requested: requests.cpu=2, used: requests.cpu=1, limited: requests.cpu=2'}]}
- about: the client is one of the Service's Pods, and cannot reach the other
  why: Service/default/db
  from: p
  answer: client BlockedByNetworkPolicy
  objects: [{kind: Pod, metadata: {name: p, namespace: default, uid: p, labels: {app: db}}, spec: *plain, status: *running}, *service, *db, *slice, *only-dns]
- about: the Service is named through envFrom, and the error does not name it
  why: Pod/default/p
  answer: client NoEndpoints
  says: ["ConfigMap default/settings data.DB_HOST", '"patch":{"spec":{"replicas":1}}']
  objects: [{kind: Pod, metadata: *p, spec: {nodeName: n1, containers: [{name: c, envFrom: [{configMapRef: {name: settings}}]}]}, status: *running}, *service, *stopped]
  observed:
    ConfigMap default/settings: {kind: ConfigMap, metadata: {name: settings, namespace: default}, data: {DB_HOST: db}}
    the log of p/c: *failing
- about: the URL is in a Secret
  why: Pod/default/p
  answer: client NoEndpoints
  objects: [{kind: Pod, metadata: *p, spec: {nodeName: n1, containers: [{name: c, envFrom: [{secretRef: {name: url}}]}]}, status: *running}, *service, {kind: Secret, metadata: {name: url, namespace: default, uid: u}}]
  observed: {the hosts in Secret url: ["http://db"], the log of p/c: *failing}
- about: only a connection shows the Service, and the Pod logs nothing
  why: Pod/default/p
  answer: client BlockedByNetworkPolicy
  says: ["db:80 does not respond"]
  objects: [*pod, *service, *db, *slice, *only-dns]
  observed: {the connections of p: [{address: 10.96.0.9, port: 80, state: connecting}]}
- about: a broken edge without a symptom
  why: Pod/default/p
  answer: none Healthy
  warns: [NoEndpoints]
  objects: [*client, *service, *stopped]
- about: a crash that has nothing to do with the broken edge
  why: Pod/default/p
  answer: workload CrashLoopBackOff
  objects:
  - kind: Pod
    metadata: *p
    spec: {nodeName: n1, containers: [{name: c, env: [{name: DB_URL, value: "http://db"}]}]}
    status: {phase: Running, conditions: [{type: Ready, status: "False"}], containerStatuses: [{name: c, restartCount: 3, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 1, reason: Error}}}]}
  - *service
  observed: {the log of p/c: "SyntaxError: invalid syntax"}
- about: errors without a cause or a change
  why: Pod/default/p
  answer: none Healthy
  warns: [ErrorInLog]
  objects: [*pod]
  observed: {the log of p/c: *failing}
- about: times in a log are no hosts
  why: Pod/default/p
  answer: none Healthy
  omits: ["Service 611", "Service default/11"]
  objects: [*pod]
  observed: {the log of p/c: "08:46:11.611 Timeout connecting to the master"}
- about: a changed password is not shown, in the change or in a remedy
  why: Pod/default/p
  answer: client ErrorsAfterChange
  says: ["data.DB_PASSWORD: changed", '"remedy":[]', "trireme history configmap/settings -n default --at"]
  omits: [hunter]
  objects: [{kind: Pod, metadata: *p, spec: {nodeName: n1, containers: [{name: c, volumeMounts: [{name: v}]}], volumes: [{name: v, configMap: {name: settings}}]}, status: *running}]
  observed:
    the log of p/c: "2026-01-01T00:59:53Z ERROR wrong db password\n2026-01-01T00:59:56Z ERROR wrong db password\n2026-01-01T00:59:59Z ERROR wrong db password\n"
    the recent changes: [{kind: ConfigMap, namespace: default, name: settings, time: "2026-01-01T00:59:50Z", count: 1}]
    the history of ConfigMap settings: {changes: [{action: Updated, revision: 7, time: "2026-01-01T00:59:50Z", user: ann, fields: [{path: data.DB_PASSWORD}]}]}
    ConfigMap settings at 2026-01-01T00:59:49.999999Z: {kind: ConfigMap, metadata: {name: settings, namespace: default}, data: {DB_PASSWORD: hunter2}}
    ConfigMap settings at 2026-01-01T00:59:50Z: {kind: ConfigMap, metadata: {name: settings, namespace: default}, data: {DB_PASSWORD: hunter3}}
- about: no change to a workload stops a node
  why: Pod/default/p
  answer: node NodeStatusUnknown
  says: ['"change":null']
  objects: [*pod, {kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: Unknown, reason: NodeStatusUnknown, lastTransitionTime: "2026-01-01T00:59:55Z"}]}}]
  observed:
    the recent changes: [{kind: Pod, namespace: default, name: p, time: "2026-01-01T00:59:50Z", count: 1}]
    the history of Pod p: {changes: [{action: Updated, revision: 7, time: "2026-01-01T00:59:50Z", user: ann, fields: [{path: metadata.labels.app}]}]}
    Pod p at 2026-01-01T00:59:49.999999Z: {kind: Pod, metadata: {name: p, namespace: default, labels: {app: q}}, spec: *plain}
    Pod p at 2026-01-01T00:59:50Z: *pod
- about: an operator and an autoscaler overwrite each other
  why: Deployment/default/web
  answer: client ConflictingWriters
  says: ["operator and system:serviceaccount:kube-system:horizontal-pod-autoscaler", spec.replicas]
  objects: [*web, *old-set, *old-pod]
  observed:
    the recent changes: [{kind: Deployment, namespace: default, name: web, time: "2026-01-01T00:59:00Z", count: 2}]
    the history of Deployment web:
      changes:
      - {action: Updated, revision: 1, time: "2026-01-01T00:58:00Z", user: "system:serviceaccount:kube-system:horizontal-pod-autoscaler", fields: [{path: spec.replicas, after: "2"}]}
      - {action: Updated, revision: 2, time: "2026-01-01T00:58:10Z", user: operator, fields: [{path: spec.replicas, after: "1"}]}
      - {action: Updated, revision: 3, time: "2026-01-01T00:58:50Z", user: "system:serviceaccount:kube-system:horizontal-pod-autoscaler", fields: [{path: spec.replicas, after: "2"}]}
      - {action: Updated, revision: 4, time: "2026-01-01T00:59:00Z", user: operator, fields: [{path: spec.replicas, after: "1"}]}
- about: the subject was deleted, and another namespace has one of its name
  why: Service/default/cart
  answer: client NotFound
  says: ["It was deleted by ann"]
  calls: [{status: {code: 404}}]
  objects: [{kind: Service, metadata: {name: cart, namespace: other, uid: c}}]
  observed:
    the recent changes: []
    the history of Service cart: {changes: [{action: Deleted, revision: 7, time: "2026-01-01T00:59:50Z", user: ann}]}
- about: a Pod waits for a Secret while Helm waits for the Pod
  why: Pod/default/p
  answer: volume CreateContainerConfigError
  says: ["Revision 10 of the Helm release shop is pending-upgrade", "helm get hooks shop -n default"]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p, annotations: {meta.helm.sh/release-name: shop}}
    spec: *plain
    status: {phase: Pending, containerStatuses: [{name: c, state: {waiting: {reason: CreateContainerConfigError, message: 'secret "cert" not found'}}}]}
  observed: {the Helm release shop: [{version: "9", status: deployed}, {version: "10", status: pending-upgrade}]}
- about: the image lacks the node's architecture
  why: Pod/default/p
  answer: image ErrImagePull
  says: ["its node's architecture, amd64"]
  omits: [imagePullSecrets]
  objects:
  - kind: Pod
    metadata: *p
    spec: *plain
    status: {phase: Pending, containerStatuses: [{name: c, image: "a:1", state: {waiting: {reason: ErrImagePull, message: "failed to pull and unpack image: no match for platform in manifest: not found"}}}]}
- about: the registry limits the rate of pulls
  why: Pod/default/p
  answer: image ErrImagePull
  says: ["limits the rate of pulls"]
  omits: [check the image name]
  objects:
  - kind: Pod
    metadata: *p
    spec: *plain
    status: {phase: Pending, containerStatuses: [{name: c, image: "a:1", state: {waiting: {reason: ErrImagePull, message: "failed to pull and unpack image: unexpected status code: 429 Too Many Requests - Server message: toomanyrequests: You have reached your pull rate limit"}}}]}
- about: a pull is queued behind another
  why: Pod/default/p
  answer: image Pulling
  says: ["waits for that of large:1"]
  omits: [which its node is pulling]
  objects:
  - kind: Pod
    metadata: *p
    spec: *plain
    status: {phase: Pending, containerStatuses: [{name: c, image: "a:1", state: {waiting: {reason: ContainerCreating}}}]}
  - {kind: Event, metadata: {name: e1, namespace: default, uid: e1}, involvedObject: {kind: Pod, namespace: default, name: p, uid: p}, reason: Pulling, message: 'Pulling image "a:1"', lastTimestamp: "2026-01-01T00:50:00Z"}
  - {kind: Event, metadata: {name: e2, namespace: default, uid: e2}, involvedObject: {kind: Pod, namespace: default, name: p, uid: p}, reason: PullQueued, message: 'The pull of image "a:1" waits for that of large:1', lastTimestamp: "2026-01-01T00:50:02Z"}
- about: idle objects that nothing uses
  why: /default/
  scan: []
  objects:
  - *service
  - *stopped
  - {kind: Service, metadata: {name: peers, namespace: default, uid: h}, spec: {clusterIP: None, selector: {app: workers}}}
  - {kind: DaemonSet, metadata: {name: gpu, namespace: default, uid: g}, status: {desiredNumberScheduled: 0}}
- about: a Service of a stopped workload that a Pod uses
  why: /default/
  scan: [NoEndpoints]
  objects: [*service, *stopped, *client]
- about: a scan reads sockets
  why: /default/
  scan: [NotListening]
  says: ['"path":"/spec/ports/0/targetPort","value":9090']
  objects: [*service, *db, *slice]
  observed: {the sockets of db: [{protocol: TCP, address: 0.0.0.0, port: 9090}]}
- about: a proxy has kept the address of a Service that was recreated
  why: Pod/default/p
  answer: client StaleAddress
  says: ["still connects to 10.96.0.4", "resolves to 10.96.0.9"]
  objects: [*client, &recreated {kind: Service, metadata: {name: db, namespace: default, uid: s, creationTimestamp: "2026-01-01T00:50:00Z"}, spec: {clusterIP: 10.96.0.9, selector: {app: db}, ports: [{port: 80, targetPort: 8080, protocol: TCP}]}}, *db, *slice]
  observed: {the log of p/c: "2026-01-01T00:59:59Z [error] upstream timed out while connecting to upstream, upstream: \"http://10.96.0.4:80/\"\n"}
- about: an address outside the cluster is no earlier address of a Service
  why: Pod/default/p
  answer: none Healthy
  warns: [ErrorInLog]
  objects: [*client, *recreated, *db, *slice]
  observed: {the log of p/c: "2026-01-01T00:59:59Z [error] upstream timed out while connecting to upstream, upstream: \"http://192.0.2.4:80/\"\n"}
- about: logins are rejected, and the password ends with a newline
  why: Pod/default/p
  answer: client SecretWithNewline
  says: ["The key password of Secret url ends with a newline"]
  objects: [{kind: Pod, metadata: *p, spec: {nodeName: n1, containers: [{name: c, envFrom: [{secretRef: {name: url}}]}]}, status: *running}, {kind: Secret, metadata: {name: url, namespace: default, uid: u}}]
  observed: {the line endings in Secret url: [password], the log of p/c: "10.0.0.7 - - \"POST /login HTTP/1.1\" 401 -\n"}
- about: words stand between the resolver's error and the name
  why: Pod/default/p
  answer: client ServiceNotFound
  says: ["has no Service cache"]
  omits: ["has no Service for"]
  objects: [*pod]
  observed: {the log of p/c: "[ERR] lookup for host \"cache\": no such host\n"}
- about: a Service's variable is printed before the error that it causes
  why: Pod/default/p
  answer: workload CrashLoopBackOff
  says: [enableServiceLinks]
  objects:
  - kind: Pod
    metadata: *p
    spec: *plain
    status: {phase: Running, containerStatuses: [{name: c, restartCount: 2, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 1, reason: Error}}}]}
  observed: {the log of p/c: "starting with --redis-port tcp://10.96.0.3:6379\nRangeError: Port should be > 0 and < 65536. Received NaN.\n"}
- about: the liveness probe stops an application that has not opened its port yet
  why: Pod/default/p
  answer: workload Unhealthy
  says: ["it may still be starting", '"next":["the probe allows about 30 s to start']
  objects:
  - kind: Pod
    metadata: *p
    spec: {nodeName: n1, containers: [{name: c, livenessProbe: {tcpSocket: {port: 80}}}]}
    status: {phase: Running, containerStatuses: [{name: c, restartCount: 2, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 137, reason: Error, startedAt: "2026-01-01T00:59:20Z", finishedAt: "2026-01-01T00:59:51Z"}}}]}
  - {kind: Event, metadata: {name: e1, namespace: default}, involvedObject: &about-c {uid: p, fieldPath: "spec.containers{c}"}, reason: Unhealthy, lastTimestamp: "2026-01-01T00:59:50Z", message: "Liveness probe failed: dial tcp 10.0.0.5:80: connect: connection refused"}
  - {kind: Event, metadata: {name: e2, namespace: default}, involvedObject: *about-c, reason: Killing, lastTimestamp: "2026-01-01T00:59:50Z", message: "Container c failed liveness probe, will be restarted"}
  observed: {the sockets of p: []}
- about: a claim was recreated, and the volume that a controller had given the old one is no change by the user
  why: PersistentVolumeClaim/default/c
  answer: volume FailedBinding
  says: ['"change":null']
  objects:
  - &claim {kind: PersistentVolumeClaim, metadata: {name: c, namespace: default, uid: c2, creationTimestamp: "2026-01-01T00:59:50Z"}, spec: {storageClassName: manual}, status: {phase: Pending}}
  - {kind: PersistentVolume, metadata: {name: old, uid: v}, spec: {storageClassName: manual, claimRef: {namespace: default, name: c, uid: c1}}, status: {phase: Released}}
  observed:
    the recent changes: [{kind: PersistentVolumeClaim, namespace: default, name: c, time: "2026-01-01T00:59:50Z", count: 2}]
    the history of PersistentVolumeClaim c: {changes: [{action: Deleted, revision: 6, time: "2026-01-01T00:59:40Z", user: ann}, {action: Created, revision: 7, time: "2026-01-01T00:59:50Z", user: ann}]}
    PersistentVolumeClaim c at 2026-01-01T00:59:39.999999Z: {kind: PersistentVolumeClaim, metadata: {name: c, namespace: default}, spec: {storageClassName: manual, volumeName: old}}
    PersistentVolumeClaim c at 2026-01-01T00:59:50Z: *claim
- about: an error has the address of a Service that was deleted
  why: Pod/default/p
  answer: client ErrorsAfterChange
  says: ["Errors began after Service default/db was"]
  objects: [*pod]
  observed:
    the log of p/c: "2026-01-01T00:59:53Z error: 10.96.0.9:80 timed out\n2026-01-01T00:59:56Z error: 10.96.0.9:80 timed out\n2026-01-01T00:59:59Z error: 10.96.0.9:80 timed out\n"
    the recent changes: [{kind: Service, namespace: default, name: db, time: "2026-01-01T00:59:50Z", count: 1}]
    the history of Service db: {changes: [{action: Deleted, revision: 7, time: "2026-01-01T00:59:50Z", user: ann}]}
    Service db at 2026-01-01T00:59:49.999999Z: *service
- about: a Service was recreated, and its new address is no change by the user
  why: Pod/default/p
  answer: client StaleAddress
  omits: [/spec/clusterIP]
  objects: [*client, *recreated, *db, *slice]
  observed:
    the log of p/c: "2026-01-01T00:59:59Z [error] upstream timed out while connecting to upstream, upstream: \"http://10.96.0.4:80/\"\n"
    the recent changes: [{kind: Service, namespace: default, name: db, time: "2026-01-01T00:50:00Z", count: 2}]
    the history of Service db: {changes: [{action: Deleted, revision: 6, time: "2026-01-01T00:49:50Z", user: ann}, {action: Created, revision: 7, time: "2026-01-01T00:50:00Z", user: ann}]}
    Service db at 2026-01-01T00:49:49.999999Z: {kind: Service, metadata: {name: db, namespace: default}, spec: {clusterIP: 10.96.0.4, selector: {app: db}, ports: [{port: 80, targetPort: 8080, protocol: TCP}]}}
    Service db at 2026-01-01T00:50:00Z: *recreated
- about: only the ReplicaSet of an earlier revision has the labels that the Service selects
  why: Service/default/db
  answer: client NoEndpoints
  omits: [kubectl scale]
  objects: [*service, *web, {kind: ReplicaSet, metadata: {name: old, namespace: default, uid: old, ownerReferences: *of-web}, spec: {replicas: 0, template: {metadata: {labels: {app: db}}}}}]
- about: a program has given up after a few errors
  why: Pod/default/p
  answer: none Healthy
  warns: [ErrorInLog]
  objects: [*pod]
  observed: {the log of p/c: "2026-01-01T00:59:01Z ERROR saving failed\n2026-01-01T00:59:02Z ERROR saving failed\n2026-01-01T00:59:03Z ERROR saving failed\n"}
- about: a host names a local Service in a namespace that does not exist
  why: Pod/default/p
  answer: client ServiceNotFound
  objects: [{kind: Pod, metadata: *p, spec: {nodeName: n1, containers: [{name: c, env: [{name: DB_URL, value: "http://db.staging"}]}]}, status: *running}, *service, *db, *slice]
  observed: {the log of p/c: "2026-01-01T00:59:59Z ERROR lookup db.staging: no such host\n"}
