# Nodes, as kubelets and the node controller report them.
shared:
- kind: Lease
  metadata: {name: n1, namespace: kube-node-lease, uid: l1}
  spec: {holderIdentity: n1, leaseDurationSeconds: 40, renewTime: "2026-01-01T00:59:55.000000Z"}
cases:
- about: a healthy node
  why: Node/n1
  answer: none Healthy
  objects: [{kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "True"}, {type: DiskPressure, status: "False"}]}}]
- about: its kubelet is stopped
  why: Node/n1
  answer: node NodeStatusUnknown
  says: ["evicted at 2026-01-01T00:56:00Z", "through the agent"]
  objects:
  - {kind: Node, metadata: {name: n1, uid: n1}, spec: {taints: [{key: node.kubernetes.io/unreachable, effect: NoExecute, timeAdded: "2026-01-01T00:51:00Z"}]}, status: {conditions: [{type: Ready, status: Unknown, reason: NodeStatusUnknown, message: Kubelet stopped posting node status.}]}}
  - {kind: Lease, metadata: {name: n1, namespace: kube-node-lease}, spec: {leaseDurationSeconds: 40, renewTime: "2026-01-01T00:50:00.000000Z"}}
- about: its runtime is stopped
  why: Node/n1
  answer: runtime ContainerRuntimeNotReady
  objects: [{kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "False", reason: KubeletNotReady, message: "container runtime is down: connection refused"}]}}]
- about: the runtime times out
  why: Node/n1
  answer: runtime ContainerRuntimeNotReady
  objects: [{kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "False", reason: KubeletNotReady, message: "PLEG is not healthy: pleg was last seen active 4m0s ago; threshold is 3m0s"}]}}]
- about: its kubelet has just started, and may be restarting repeatedly
  why: Node/n1
  answer: kubelet KubeletNotReady
  says: ["only just started"]
  objects: [{kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "False", reason: KubeletNotReady, message: "[container runtime status check may not have completed yet, PLEG is not healthy: pleg has yet to be successful]"}]}}]
- about: its kubelet has just started, and finds no runtime
  why: Node/n1
  answer: runtime ContainerRuntimeNotReady
  objects: [{kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "False", reason: KubeletNotReady, message: "[container runtime is down: connection refused, PLEG is not healthy: pleg has yet to be successful]"}]}}]
- about: no network plugin is configured
  why: Node/n1
  answer: network NetworkPluginNotReady
  objects: [{kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "False", reason: KubeletNotReady, message: "container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady message:Network plugin returns error: cni plugin not initialized"}]}}]
- about: the Pod that installs the network plugin fails for a reason of its own
  why: Pod/default/cni
  answer: workload CrashLoopBackOff
  objects:
  - {kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "False", reason: KubeletNotReady, message: "container runtime network not ready: NetworkReady=false"}]}}
  - {kind: Pod, metadata: {name: cni, namespace: default, uid: c}, spec: {nodeName: n1, hostNetwork: true, containers: [{name: c}]}, status: {phase: Running, containerStatuses: [{name: c, restartCount: 3, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 1, reason: Error}}}]}}
- about: its device plugin has not registered
  why: Pod/default/gpu
  answer: node CreateContainerConfigError
  says: ["the device plugin of example.com/gpu is not registered"]
  objects:
  - {kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "True"}]}}
  - {kind: Pod, metadata: {name: gpu, namespace: default, uid: g}, spec: {nodeName: n1, containers: [{name: c}]}, status: {phase: Pending, containerStatuses: [{name: c, state: {waiting: {reason: CreateContainerConfigError, message: the device plugin of example.com/gpu is not registered}}}]}}
- about: its disk is full
  why: Node/n1
  answer: node DiskPressure
  objects: [{kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "True"}, {type: DiskPressure, status: "True", reason: KubeletHasDiskPressure, message: kubelet has disk pressure}]}}]
- about: it is cordoned
  why: Node/n1
  answer: client NodeUnschedulable
  objects: [{kind: Node, metadata: {name: n1, uid: n1}, spec: {unschedulable: true}, status: {conditions: [{type: Ready, status: "True"}]}}]
- about: a PodDisruptionBudget blocks its drain
  why: Node/n1
  answer: client DisruptionBudget
  says: ["PodDisruptionBudget default/web", "Pod default/web-1", "needs 2 healthy, and has 2"]
  objects:
  - &cordoned {kind: Node, metadata: {name: n1, uid: n1}, spec: {unschedulable: true}, status: {conditions: [{type: Ready, status: "True"}]}}
  - &web {kind: Pod, metadata: {name: web-1, namespace: default, uid: w, labels: {app: web}}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Ready, status: "True"}]}}
  - {kind: PodDisruptionBudget, metadata: {name: web, namespace: default, uid: b}, spec: {minAvailable: 2, selector: {matchLabels: {app: web}}}, status: {disruptionsAllowed: 0, currentHealthy: 2, desiredHealthy: 2, expectedPods: 2}}
- about: its PodDisruptionBudgets protect no Pod that a drain would evict
  why: Node/n1
  answer: client NodeUnschedulable
  objects:
  - *cordoned
  - *web
  - {kind: Pod, metadata: {name: log-1, namespace: default, uid: d, labels: {app: log}, ownerReferences: [{kind: DaemonSet, name: log, uid: x, controller: true}]}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Ready, status: "True"}]}}
  - {kind: PodDisruptionBudget, metadata: {name: web, namespace: default, uid: b}, spec: {selector: {matchLabels: {app: web}}}, status: {disruptionsAllowed: 1, currentHealthy: 2, desiredHealthy: 1, expectedPods: 2}}
  - {kind: PodDisruptionBudget, metadata: {name: log, namespace: default, uid: g}, spec: {selector: {matchLabels: {app: log}}}, status: {disruptionsAllowed: 0, currentHealthy: 1, desiredHealthy: 1, expectedPods: 1}}
- about: its proxy has stopped renewing its Lease
  why: Node/n1
  answer: proxy ProxySilent
  objects:
  - {kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "True"}]}}
  - {kind: Lease, metadata: {name: trireme-proxy-n1, namespace: kube-system, uid: p, labels: {trireme.dev/lease: proxy}}, spec: {renewTime: "2026-01-01T00:58:00.000000Z"}}
