# Scheduled Pods.
shared:
- kind: Node
  metadata: {name: n1, uid: n1}
  status: {conditions: [{type: Ready, status: "True", reason: KubeletReady}]}
- kind: Lease
  metadata: {name: n1, namespace: kube-node-lease, uid: l1}
  spec: {holderIdentity: n1, leaseDurationSeconds: 40, renewTime: "2026-01-01T00:59:55.000000Z"}
cases:
- about: it runs and is ready
  why: Pod/default/p
  answer: none Healthy
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Ready, status: "True"}], containerStatuses: [{name: c, ready: true, started: true, restartCount: 0, state: {running: {startedAt: "2026-01-01T00:00:00Z"}}}]}}
  # Past failures that have been resolved are ignored.
  - {kind: Event, metadata: {name: e}, involvedObject: {kind: Pod, name: p, uid: p}, reason: FailedMount, message: "MountVolume.SetUp failed for volume \"v\" : configmap \"m\" not found"}
- about: it has completed
  why: Pod/default/p
  answer: none Healthy
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Succeeded, conditions: [{type: Ready, status: "False", reason: PodCompleted}]}}
- about: its image cannot be pulled
  why: Pod/default/p
  answer: image ImagePullBackOff
  says: [nowhere.example/x:1]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Pending, conditions: [{type: Ready, status: "False", reason: ContainersNotReady}], containerStatuses: [{name: c, image: "nowhere.example/x:1", ready: false, state: {waiting: {reason: ImagePullBackOff, message: "Back-off pulling image \"nowhere.example/x:1\""}}}]}}
- about: its image name is invalid
  why: Pod/default/p
  answer: image InvalidImageName
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Pending, containerStatuses: [{name: c, image: "A B", state: {waiting: {reason: InvalidImageName, message: "Failed to apply default image tag"}}}]}}
- about: the image of an init container is absent, and the pull policy forbids pulling it
  why: Pod/default/p
  answer: image ErrImageNeverPull
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Pending, initContainerStatuses: [{name: i, image: "x:1", state: {waiting: {reason: ErrImageNeverPull}}}], containerStatuses: [{name: c, state: {waiting: {reason: PodInitializing}}}]}}
- about: a ConfigMap that its environment references is missing
  why: Pod/default/p
  answer: volume CreateContainerConfigError
  says: ['configmap \"m\" not found']
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Pending, containerStatuses: [{name: c, state: {waiting: {reason: CreateContainerConfigError, message: "configmap \"m\" not found"}}}]}}
- about: a key of a Secret is missing
  why: Pod/default/p
  answer: volume CreateContainerConfigError
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Pending, containerStatuses: [{name: c, state: {waiting: {reason: CreateContainerConfigError, message: "couldn't find key k in Secret default/s"}}}]}}
- about: it must not run as root, and its image does
  why: Pod/default/p
  answer: workload CreateContainerConfigError
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Pending, containerStatuses: [{name: c, state: {waiting: {reason: CreateContainerConfigError, message: "container has runAsNonRoot and image will run as root (pod: \"p_default(p)\", container: c)"}}}]}}
- about: the same, for a container whose name contains "configmap"
  why: Pod/default/p
  answer: workload CreateContainerConfigError
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Pending, containerStatuses: [{name: configmap-reload, state: {waiting: {reason: CreateContainerConfigError, message: "container has runAsNonRoot and image will run as root (pod: \"p_default(p)\", container: configmap-reload)"}}}]}}
- about: a Secret that is mounted is missing
  why: Pod/default/p
  answer: volume FailedMount
  objects:
  - &creating {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Pending, startTime: "2026-01-01T00:58:00Z", conditions: [{type: Ready, status: "False", reason: ContainersNotReady}, {type: PodScheduled, status: "True", lastTransitionTime: "2026-01-01T00:58:00Z"}], containerStatuses: [{name: c, ready: false, started: false, state: {waiting: {reason: ContainerCreating}}}]}}
  - {kind: Event, metadata: {name: e}, involvedObject: {kind: Pod, name: p, uid: p}, reason: FailedMount, firstTimestamp: "2026-01-01T00:58:01Z", lastTimestamp: "2026-01-01T00:59:01Z", message: "MountVolume.SetUp failed for volume \"v\" : secret \"s\" not found"}
- about: the network plugin fails
  why: Pod/default/p
  answer: network FailedCreatePodSandBox
  objects:
  - *creating
  - {kind: Event, metadata: {name: e}, involvedObject: {kind: Pod, name: p, uid: p}, reason: FailedCreatePodSandBox, lastTimestamp: "2026-01-01T00:59:01Z", message: "Failed to create pod sandbox: rpc error: code = Unknown desc = failed to setup network for sandbox \"ab\": plugin type=\"bridge\" failed (add): failed to allocate for range 0"}
- about: the runtime has no such handler
  why: Pod/default/p
  answer: runtime FailedCreatePodSandBox
  objects:
  - *creating
  - {kind: Event, metadata: {name: e}, involvedObject: {kind: Pod, name: p, uid: p}, reason: FailedCreatePodSandBox, lastTimestamp: "2026-01-01T00:59:01Z", message: "Failed to create pod sandbox: rpc error: code = Unknown desc = failed to get sandbox runtime: no runtime for \"kata\" is configured"}
- about: its node reports that the runtime is unavailable
  why: Pod/default/p
  answer: runtime ContainerRuntimeNotReady
  objects:
  - *creating
  - {kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "False", reason: KubeletNotReady, message: "[container runtime is down, container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady message:Network plugin returns error: cni plugin not initialized]"}]}}
- about: its node has no network plugin yet
  why: Pod/default/p
  answer: network NetworkPluginNotReady
  objects:
  - *creating
  - {kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "False", reason: KubeletNotReady, message: "container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady message:Network plugin returns error: cni plugin not initialized"}]}}
- about: its image is being pulled, after a volume could not be mounted at first
  why: Pod/default/p
  answer: image Pulling
  says: ["x:1"]
  objects:
  - *creating
  - {kind: Event, metadata: {name: m}, involvedObject: {kind: Pod, name: p, uid: p}, reason: FailedMount, lastTimestamp: "2026-01-01T00:57:01Z", message: "MountVolume.SetUp failed for volume \"v\" : secret \"s\" not found"}
  - &pulling {kind: Event, metadata: {name: e}, involvedObject: {kind: Pod, name: p, uid: p}, reason: Pulling, lastTimestamp: "2026-01-01T00:57:05Z", message: "Pulling image \"x:1\""}
- about: its image was pulled, and the kubelet is still starting it
  why: Pod/default/p
  answer: kubelet ContainerCreating
  objects:
  - *creating
  - *pulling
  - {kind: Event, metadata: {name: d}, involvedObject: {kind: Pod, name: p, uid: p}, reason: Pulled, lastTimestamp: "2026-01-01T00:59:00Z", message: "Successfully pulled image \"x:1\" in 55s (55s including waiting). Image size: 1 bytes."}
- about: one container is ready, and the image of the other is being pulled
  why: Pod/default/p
  answer: image Pulling
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Pending, conditions: [{type: Initialized, status: "True"}, {type: Ready, status: "False", reason: ContainersNotReady, message: "containers with unready status: [b]"}], containerStatuses: [{name: a, ready: true, started: true, restartCount: 0, state: {running: {startedAt: "2026-01-01T00:58:04Z"}}}, {name: b, ready: false, started: false, restartCount: 0, state: {waiting: {reason: ContainerCreating}}}]}}
  - *pulling
- about: the kubelet has not reported a status yet
  why: Pod/default/p
  answer: kubelet ContainerCreating
  objects: [*creating]
- about: its container exits immediately
  why: Pod/default/p
  answer: workload CrashLoopBackOff
  says: ["exit code 3", "restarted 4 times", "--previous"]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Ready, status: "False", reason: ContainersNotReady}], containerStatuses: [{name: c, ready: false, started: false, restartCount: 4, state: {waiting: {reason: CrashLoopBackOff, message: "back-off 1m20s restarting failed container=c pod=p_default(p)"}}, lastState: {terminated: {exitCode: 3, reason: Error, finishedAt: "2026-01-01T00:59:00Z"}}}]}}
- about: it has just restarted, and is reported ready until it exits
  why: Pod/default/p
  answer: workload CrashLoopBackOff
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Ready, status: "True"}], containerStatuses: [{name: c, ready: true, started: true, restartCount: 2, state: {running: {startedAt: "2026-01-01T00:59:59Z"}}, lastState: {terminated: {exitCode: 1, reason: Error, finishedAt: "2026-01-01T00:59:30Z"}}}]}}
- about: it crashed once, long ago
  why: Pod/default/p
  answer: none Healthy
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Ready, status: "True"}], containerStatuses: [{name: c, ready: true, started: true, restartCount: 1, state: {running: {startedAt: "2026-01-01T00:10:00Z"}}, lastState: {terminated: {exitCode: 1, reason: Error}}}]}}
- about: its machine went down and came back
  why: Pod/default/p
  answer: none Healthy
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Ready, status: "True"}], containerStatuses: [{name: c, ready: true, started: true, restartCount: 3, state: {running: {startedAt: "2026-01-01T00:59:50Z"}}, lastState: {terminated: {exitCode: 137, reason: ContainerStatusUnknown, message: "The container could not be located when the pod was terminated"}}}]}}
- about: it crashed once, just now, and has recovered
  why: Pod/default/p
  answer: none Healthy
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Ready, status: "True"}], containerStatuses: [{name: c, ready: true, started: true, restartCount: 1, state: {running: {startedAt: "2026-01-01T00:59:50Z"}}, lastState: {terminated: {exitCode: 1, reason: Error}}}]}}
- about: it exceeds its memory limit
  why: Pod/default/p
  answer: workload OOMKilled
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, containerStatuses: [{name: c, ready: false, restartCount: 2, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 137, reason: OOMKilled}}}]}}
- about: it runs out of memory every twenty minutes
  why: Pod/default/p
  answer: workload OOMKilled
  says: ["restarted 40 times"]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p, creationTimestamp: "2025-12-31T11:28:00Z"}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Ready, status: "True"}], containerStatuses: [{name: c, ready: true, started: true, restartCount: 40, state: {running: {startedAt: "2026-01-01T00:48:01Z"}}, lastState: {terminated: {exitCode: 137, reason: OOMKilled, finishedAt: "2026-01-01T00:48:00Z"}}}]}}
- about: it ran out of memory in its first hours, and has been healthy for days
  why: Pod/default/p
  answer: none Healthy
  says: ["restarted 3 times", "OOMKilled, exit code 137 at 2025-12-20T03:00:00Z"]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p, creationTimestamp: "2025-12-20T00:00:00Z"}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Ready, status: "True"}], containerStatuses: [{name: c, ready: true, started: true, restartCount: 3, state: {running: {startedAt: "2025-12-20T03:00:01Z"}}, lastState: {terminated: {exitCode: 137, reason: OOMKilled, finishedAt: "2025-12-20T03:00:00Z"}}}]}}
- about: it crashes, and a probe killed it hours ago
  why: Pod/default/p
  answer: workload CrashLoopBackOff
  says: ["exit code 3"]
  objects:
  - &crashing {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, containerStatuses: [{name: web, ready: false, restartCount: 5, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 3, reason: Error, finishedAt: "2026-01-01T00:59:00Z"}}}]}}
  - {kind: Event, metadata: {name: k}, involvedObject: {kind: Pod, name: p, uid: p}, reason: Killing, lastTimestamp: "2026-01-01T00:10:00Z", message: "Container web failed liveness probe, will be restarted"}
- about: it crashes, and a probe killed another container whose name begins with its own
  why: Pod/default/p
  answer: workload CrashLoopBackOff
  objects:
  - *crashing
  - {kind: Event, metadata: {name: k}, involvedObject: {kind: Pod, name: p, uid: p}, reason: Killing, lastTimestamp: "2026-01-01T00:58:55Z", message: "Container web-cache failed liveness probe, will be restarted"}
- about: its liveness probe fails
  why: Pod/default/p
  answer: workload Unhealthy
  says: ["liveness probe fails", "connection refused"]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, containerStatuses: [{name: c, ready: true, started: true, restartCount: 1, state: {running: {startedAt: "2026-01-01T00:59:50Z"}}, lastState: {terminated: {exitCode: 137, reason: Error, finishedAt: "2026-01-01T00:59:45Z"}}}]}}
  - {kind: Event, metadata: {name: k}, involvedObject: {kind: Pod, name: p, uid: p}, reason: Killing, lastTimestamp: "2026-01-01T00:59:40Z", message: "Container c failed liveness probe, will be restarted"}
  - {kind: Event, metadata: {name: u}, involvedObject: {kind: Pod, name: p, uid: p}, reason: Unhealthy, lastTimestamp: "2026-01-01T00:59:40Z", message: "Liveness probe failed: Get \"http://10.0.0.1:1/\": dial tcp 10.0.0.1:1: connect: connection refused"}
- about: a probe has killed it so often that its kubelet no longer emits the Events
  why: Pod/default/p
  answer: workload Unhealthy
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, containerStatuses: [{name: c, ready: false, restartCount: 30, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 137, reason: Error, finishedAt: "2026-01-01T00:59:45Z"}}}]}}
  - {kind: Event, metadata: {name: k}, involvedObject: {kind: Pod, name: p, uid: p}, reason: Killing, lastTimestamp: "2026-01-01T00:20:00Z", message: "Container c failed liveness probe, will be restarted"}
- about: its readiness probe fails
  why: Pod/default/p
  answer: workload Unhealthy
  says: ["statuscode: 500"]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Initialized, status: "True"}, {type: Ready, status: "False", reason: ContainersNotReady}], containerStatuses: [{name: c, ready: false, started: true, restartCount: 0, state: {running: {startedAt: "2026-01-01T00:50:00Z"}}}]}}
  - {kind: Event, metadata: {name: u}, involvedObject: {kind: Pod, name: p, uid: p}, reason: Unhealthy, lastTimestamp: "2026-01-01T00:59:40Z", message: "Readiness probe failed: HTTP probe failed with statuscode: 500"}
- about: it could not be started at first, and now its readiness probe fails
  why: Pod/default/p
  answer: workload Unhealthy
  says: ["statuscode: 500"]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Initialized, status: "True"}, {type: Ready, status: "False", reason: ContainersNotReady}], containerStatuses: [{name: c, ready: false, started: true, restartCount: 4, state: {running: {startedAt: "2026-01-01T00:52:00Z"}}, lastState: {terminated: {exitCode: 128, reason: StartError, message: "exec: \"/late\": no such file or directory", finishedAt: "2026-01-01T00:47:00Z"}}}]}}
  - &unready {kind: Event, metadata: {name: u}, involvedObject: {kind: Pod, name: p, uid: p}, reason: Unhealthy, lastTimestamp: "2026-01-01T00:59:40Z", message: "Readiness probe failed: HTTP probe failed with statuscode: 500"}
- about: its readiness probe fails because it is crash-looping
  why: Pod/default/p
  answer: workload CrashLoopBackOff
  says: ["kubectl logs p -c c --previous -n default"]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Initialized, status: "True"}, {type: Ready, status: "False", reason: ContainersNotReady}], containerStatuses: [{name: c, ready: false, started: true, restartCount: 4, state: {running: {startedAt: "2026-01-01T00:59:00Z"}}, lastState: {terminated: {exitCode: 3, reason: Error, finishedAt: "2026-01-01T00:57:00Z"}}}]}}
  - *unready
- about: its command does not exist
  why: Pod/default/p
  answer: workload RunContainerError
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, containerStatuses: [{name: c, state: {waiting: {reason: RunContainerError, message: "failed to create containerd task: failed to create shim task: OCI runtime create failed: runc create failed: unable to start container process: exec: \"/none\": stat /none: no such file or directory: unknown"}}}]}}
- about: an init container is still running
  why: Pod/default/p
  answer: workload PodInitializing
  says: ["init container i"]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Pending, conditions: [{type: Initialized, status: "False", reason: ContainersNotInitialized}, {type: Ready, status: "False"}], initContainerStatuses: [{name: i, ready: false, started: true, state: {running: {startedAt: "2026-01-01T00:50:00Z"}}}], containerStatuses: [{name: c, ready: false, state: {waiting: {reason: PodInitializing}}}]}}
- about: it waits for a readiness gate
  why: Pod/default/p
  answer: controllers ReadinessGatesNotReady
  says: [example.com/lb]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1, readinessGates: [{conditionType: example.com/lb}]}, status: {phase: Running, conditions: [{type: Ready, status: "False", reason: ReadinessGatesNotReady}], containerStatuses: [{name: c, ready: true, started: true, restartCount: 0, state: {running: {startedAt: "2026-01-01T00:50:00Z"}}}]}}
- about: it was evicted
  why: Pod/default/p
  answer: node Evicted
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Failed, reason: Evicted, message: "The node was low on resource: memory."}}
- about: its node is unreachable, and its eviction time is known
  why: Pod/default/p
  answer: node NodeStatusUnknown
  says: ["is evicted at 2026-01-01T01:04:00Z", "since 2026-01-01T00:58:20Z"]
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1, tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 300}]}, status: {phase: Running, conditions: [{type: Ready, status: "False"}]}}
  - {kind: Lease, metadata: {name: n1, namespace: kube-node-lease}, spec: {leaseDurationSeconds: 40, renewTime: "2026-01-01T00:58:20.000000Z"}}
  - {kind: Node, metadata: {name: n1, uid: n1}, spec: {taints: [{key: node.kubernetes.io/unreachable, effect: NoExecute, timeAdded: "2026-01-01T00:59:00Z"}]}, status: {conditions: [{type: Ready, status: Unknown, reason: NodeStatusUnknown, message: Kubelet stopped posting node status.}]}}
- about: its node has just stopped sending heartbeats, and is not yet marked unreachable
  why: Pod/default/p
  answer: node NodeStatusUnknown
  objects:
  - {kind: Pod, metadata: {name: p, namespace: default, uid: p}, spec: {nodeName: n1}, status: {phase: Running, conditions: [{type: Ready, status: "True"}]}}
  - {kind: Lease, metadata: {name: n1, namespace: kube-node-lease}, spec: {leaseDurationSeconds: 40, renewTime: "2026-01-01T00:59:30.000000Z"}}
