# The hook, probe, port, limit or other Pod behind a symptom.
shared:
- kind: Node
  metadata: {name: n1, uid: n1, labels: {zone: a}}
  status: {conditions: [{type: Ready, status: "True", reason: KubeletReady}]}
- kind: Lease
  metadata: {name: n1, namespace: kube-node-lease, uid: l1}
  spec: {holderIdentity: n1, leaseDurationSeconds: 40, renewTime: "2026-01-01T00:59:55.000000Z"}
- kind: Pod
  metadata: {name: holder, namespace: other, uid: holder}
  spec: {nodeName: n1, containers: [{name: c, ports: [{containerPort: 80, hostPort: 8080}], resources: {requests: {cpu: 1500m}}}]}
  status: {phase: Running}
cases:
- about: a postStart hook hangs
  why: Pod/default/p
  answer: workload PostStartHookRunning
  says: [postStart hook (exec sleep 3600) has not finished]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p}
    spec: {nodeName: n1, containers: [{name: c, lifecycle: {postStart: {exec: {command: [sleep, "3600"]}}}}]}
    status: {phase: Pending, containerStatuses: [{name: c, state: {waiting: {reason: ContainerCreating}}}]}
  - {kind: Event, metadata: {name: e}, involvedObject: {kind: Pod, name: p, uid: p, fieldPath: "spec.containers{c}"}, reason: Started, lastTimestamp: "2026-01-01T00:50:00Z"}
- about: a postStart hook fails
  why: Pod/default/p
  answer: workload PostStartHookError
  says: [postStart hook (exec false) fails]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p}
    spec: {nodeName: n1, containers: [{name: c, lifecycle: {postStart: {exec: {command: ["false"]}}}}]}
    status:
      phase: Running
      containerStatuses:
      - {name: c, restartCount: 2, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 137, reason: Error, finishedAt: "2026-01-01T00:59:30Z"}}}
  - {kind: Event, metadata: {name: e}, involvedObject: {kind: Pod, name: p, uid: p, fieldPath: "spec.containers{c}"}, reason: Started, lastTimestamp: "2026-01-01T00:59:00Z"}
  - {kind: Event, metadata: {name: f}, involvedObject: {kind: Pod, name: p, uid: p, fieldPath: "spec.containers{c}"}, reason: FailedPostStartHook, message: PostStartHook failed, lastTimestamp: "2026-01-01T00:59:00Z"}
- about: a preStop hook delays a deletion
  why: Pod/default/p
  answer: none InProgress
  says: [preStop hook (sleep for 500 s)]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p, deletionTimestamp: "2026-01-01T01:05:00Z", deletionGracePeriodSeconds: 600}
    spec: {nodeName: n1, containers: [{name: c, lifecycle: {preStop: {sleep: {seconds: 500}}}}]}
    status: {phase: Running, containerStatuses: [{name: c, state: {running: {}}}]}
- about: a probe uses the wrong port
  why: Pod/default/p
  answer: workload Unhealthy
  says: [readiness probe (HTTP GET /ready on port 80), the container declares 8080]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p}
    spec: {nodeName: n1, containers: [{name: c, ports: [{containerPort: 8080}], readinessProbe: {httpGet: {path: /ready, port: 80}}}]}
    status: {phase: Running, containerStatuses: [{name: c, ready: false, started: true, state: {running: {}}}]}
  - {kind: Event, metadata: {name: e}, involvedObject: {kind: Pod, name: p, uid: p}, reason: Unhealthy, message: "Readiness probe failed: dial tcp 10.0.0.2:80: connect: connection refused"}
- about: a probe names a port that does not exist
  why: Pod/default/p
  answer: workload ContainersNotReady
  says: ['no port named \"http\"']
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p}
    spec: {nodeName: n1, containers: [{name: c, readinessProbe: {tcpSocket: {port: http}}}]}
    status: {phase: Running, containerStatuses: [{name: c, ready: false, started: true, state: {running: {}}}]}
- about: a container exceeds its memory limit
  why: Pod/default/p
  answer: workload OOMKilled
  says: [its limit of 16Mi]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p}
    spec: {nodeName: n1, containers: [{name: c, resources: {limits: {memory: 16Mi}}}]}
    status: {phase: Failed, containerStatuses: [{name: c, state: {terminated: {exitCode: 137, reason: OOMKilled}}}]}
- about: an emptyDir exceeds its size limit
  why: Pod/default/p
  answer: workload Evicted
  says: [3Mi, sizeLimit]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Failed, reason: Evicted, message: 'Usage of EmptyDir volume "v" exceeds the limit "3Mi". '}}
- about: the kubelet finds a host port in use
  why: Pod/default/p
  answer: kubelet NodePorts
  says: [Host port 8080/TCP on n1 is used by Pod other/holder]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p}
    spec: {nodeName: n1, containers: [{name: c, ports: [{containerPort: 1, hostPort: 81}, {containerPort: 2, hostPort: 8080}]}]}
    status: {phase: Failed, reason: NodePorts}
- about: the scheduler finds a host port in use
  why: Pod/default/p
  answer: scheduler NodePorts
  says: [Host port 8080/TCP on n1 is used by Pod other/holder]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p}
    spec: {containers: [{name: c, ports: [{containerPort: 1, hostPort: 8080}]}]}
    status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports."}]}
- about: another Pod has reserved the node's CPU
  why: Pod/default/p
  answer: kubelet OutOfcpu
  says: ["is 1500m, by Pod other/holder"]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Failed, reason: OutOfcpu}}
- about: the node lacks a label
  why: Pod/default/p
  answer: kubelet NodeAffinity
  says: [lacks the label disk=ssd]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1, nodeSelector: {zone: a, disk: ssd}}, status: {phase: Failed, reason: NodeAffinity}}
- about: the image of a volume cannot be pulled
  why: Pod/default/p
  answer: image ImagePullBackOff
  says: ["the image model:1 of its volume v"]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p}
    spec: {nodeName: n1, volumes: [{name: v, image: {reference: "model:1"}}]}
    status: {phase: Pending, containerStatuses: [{name: c, image: "app:1", state: {waiting: {reason: ImagePullBackOff, message: 'Back-off pulling image "model:1"'}}}]}
