# Unscheduled Pods. The scheduler's messages are those of kube-scheduler 1.37.
shared:
- kind: Node
  metadata: {name: n1, uid: n1, labels: {disk: hdd}}
  status: {allocatable: {cpu: "2", memory: 4Gi}, conditions: [{type: Ready, status: "True", reason: KubeletReady}]}
- kind: Lease
  metadata: {name: n1, namespace: kube-node-lease, uid: l1}
  spec: {holderIdentity: n1, leaseDurationSeconds: 40, renewTime: "2026-01-01T00:59:55.000000Z"}
- kind: Lease
  metadata: {name: kube-scheduler, namespace: kube-system, uid: l2}
  spec: {holderIdentity: a_1, leaseDurationSeconds: 15, renewTime: "2026-01-01T00:59:58.000000Z"}
cases:
- about: no scheduling attempt, and the scheduler of an upstream cluster has stopped renewing its Lease
  why: Pod/default/p
  answer: scheduler SchedulerNotRunning
  says: ["2026-01-01T00:30:00Z"]
  objects:
  - &new {kind: Pod, metadata: {name: p, namespace: default, uid: p, creationTimestamp: "2026-01-01T00:59:00Z"}, spec: {schedulerName: default-scheduler}, status: {phase: Pending}}
  - {kind: Lease, metadata: {name: kube-scheduler, namespace: kube-system}, spec: {holderIdentity: a_1, leaseDurationSeconds: 15, renewTime: "2026-01-01T00:30:00.000000Z"}}
- about: the same with Trireme's shard leases, whose holder renews its own Lease
  why: Pod/default/p
  answer: scheduler SchedulerNotRunning
  says: ["2026-01-01T00:58:00Z"]
  objects:
  - *new
  - {kind: Lease, metadata: {name: kube-scheduler, namespace: other}}
  - {kind: Lease, metadata: {name: trireme-scheduler-0, namespace: kube-system, uid: c, labels: {trireme.dev/lease: claim}}, spec: {holderIdentity: h_1, leaseDurationSeconds: 10, renewTime: "2026-01-01T00:10:00.000000Z"}}
  - {kind: Lease, metadata: {name: trireme-worker-1, namespace: kube-system, uid: w, labels: {trireme.dev/lease: worker}}, spec: {holderIdentity: h_1, leaseDurationSeconds: 10, renewTime: "2026-01-01T00:58:00.000000Z"}}
- about: the same after a graceful shutdown, which deletes the holder's own Lease
  why: Pod/default/p
  answer: scheduler SchedulerNotRunning
  says: ["not renewed its lease."]
  objects:
  - *new
  - {kind: Lease, metadata: {name: kube-scheduler, namespace: other}}
  - {kind: Lease, metadata: {name: trireme-scheduler-0, namespace: kube-system, uid: c, labels: {trireme.dev/lease: claim}}, spec: {holderIdentity: h_1, leaseDurationSeconds: 10, renewTime: "2026-01-01T00:10:00.000000Z"}}
- about: no scheduling attempt, and the scheduler's state is unknown
  why: Pod/default/p
  answer: scheduler Pending
  unseen: [Lease, Node, Event]
  objects: [*new]
- about: it names a scheduler that does not exist
  why: Pod/default/p
  answer: scheduler SchedulerNotFound
  says: [volcano]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {schedulerName: volcano}, status: {phase: Pending}}
- about: no node has enough CPU
  why: Pod/default/p
  answer: scheduler InsufficientCPU
  says: ["1 of 1 nodes: Insufficient cpu", "it requests 64, and the largest node has 2"]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p}
    spec: {containers: [{name: a, resources: {requests: {cpu: "60"}}}, {name: b, resources: {requests: {cpu: "4"}}}]}
    status:
      phase: Pending
      conditions:
      - {type: PodScheduled, status: "False", reason: Unschedulable, lastTransitionTime: "2026-01-01T00:10:00Z", message: "0/1 nodes are available: 1 Insufficient cpu. preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling."}
- about: no node fits the resources that it requests in addition to its containers'
  why: Pod/default/p
  answer: scheduler InsufficientCPU
  says: ["it requests 3100m, and the largest node has 2"]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p}
    spec:
      containers: [{name: a, resources: {requests: {cpu: "1"}}}]
      initContainers: [{name: s, restartPolicy: Always, resources: {requests: {cpu: "1"}}}, {name: i, resources: {requests: {cpu: "2"}}}]
      overhead: {cpu: 100m}
    status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/1 nodes are available: 1 Insufficient cpu."}]}
- about: no node has the label
  why: Pod/default/p
  answer: scheduler NodeAffinity
  says: ["no node has disk=ssd"]
  objects:
  - kind: Pod
    metadata: {name: p, namespace: default, uid: p}
    spec: {nodeSelector: {disk: ssd}}
    status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector. preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling."}]}
- about: it does not tolerate the taint
  why: Pod/default/p
  answer: scheduler UntoleratedTaint
  says: ["none tolerates dedicated"]
  objects:
  - &tainted {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {tolerations: [{key: other, operator: Exists}]}, status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/1 nodes are available: 1 node(s) had untolerated taint(s). preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling."}]}}
  - {kind: Node, metadata: {name: n1, uid: n1}, spec: {taints: [{key: dedicated, value: x, effect: NoSchedule}, {key: other, effect: NoSchedule}]}, status: {conditions: [{type: Ready, status: "True"}]}}
- about: the taint marks the node as unhealthy, so the node is the cause
  why: Pod/default/p
  answer: node NodeStatusUnknown
  objects:
  - *tainted
  - {kind: Lease, metadata: {name: n1, namespace: kube-node-lease}, spec: {leaseDurationSeconds: 40, renewTime: "2026-01-01T00:40:00.000000Z"}}
  - {kind: Node, metadata: {name: n1, uid: n1}, spec: {taints: [{key: node.kubernetes.io/unreachable, effect: NoSchedule}]}, status: {conditions: [{type: Ready, status: Unknown, reason: NodeStatusUnknown, message: Kubelet stopped posting node status.}]}}
- about: no cloud controller manager has initialized the node
  why: Pod/default/p
  answer: cloud-controller NodeUninitialized
  objects:
  - *tainted
  - {kind: Node, metadata: {name: n1, uid: n1}, spec: {taints: [{key: node.cloudprovider.kubernetes.io/uninitialized, value: "true", effect: NoSchedule}]}, status: {conditions: [{type: Ready, status: "True"}]}}
- about: every node is cordoned
  why: Pod/default/p
  answer: scheduler NodeUnschedulable
  says: [kubectl uncordon]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/1 nodes are available: 1 node(s) were unschedulable. preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling."}]}}
- about: there is no node
  why: Pod/default/p
  answer: node NoNodes
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: no nodes available to schedule pods}]}}
- about: a custom scheduling gate
  why: Pod/default/p
  answer: client SchedulingGated
  says: [example.com/ready]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {schedulingGates: [{name: example.com/ready}]}, status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: SchedulingGated}]}}
- about: the claim that it names does not exist
  why: Pod/default/p
  answer: volume PersistentVolumeClaimNotFound
  objects:
  - &claims {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}, status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/1 nodes are available: persistentvolumeclaim \"data\" not found. not found"}]}}
- about: its claim waits for a class that does not exist, which is the cause
  why: Pod/default/p
  answer: volume StorageClassNotFound
  says: [fast]
  objects:
  - *claims
  - {kind: PersistentVolumeClaim, metadata: {name: data, namespace: default, uid: c}, spec: {storageClassName: fast}, status: {phase: Pending}}
- about: a volume excludes one node, and the other has insufficient resources
  why: Pod/default/p
  answer: scheduler InsufficientCPU
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}, status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) didn't match PersistentVolume's node affinity."}]}}
  - {kind: PersistentVolumeClaim, metadata: {name: data, namespace: default, uid: c}, spec: {volumeName: v}, status: {phase: Bound}}
