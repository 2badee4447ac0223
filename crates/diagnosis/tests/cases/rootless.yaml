# Pods that need real root. The messages are those of runc 1.1 and containerd 1.6.
shared:
- {kind: Node, metadata: {name: n1, uid: n1}, status: {nodeInfo: {runningInUserNamespace: true}, conditions: [{type: Ready, status: "True"}]}}
- {kind: Namespace, metadata: {name: default, uid: ns}}
templates:
- &p {name: p, namespace: default, uid: p}
- &creating {phase: Pending, containerStatuses: [{name: c, ready: false, state: {waiting: {reason: ContainerCreating}}}]}
- &crashing {phase: Running, conditions: [{type: Ready, status: "False"}], containerStatuses: [{name: c, ready: false, restartCount: 3, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 1, reason: Error}}}]}
cases:
- about: a user beyond the subordinate IDs
  why: Pod/default/p
  answer: runtime FailedCreatePodSandBox
  says: [lacks the ID 1000660000, use IDs up to 65536]
  objects:
  - {kind: Pod, metadata: *p, status: *creating, spec: {nodeName: n1, securityContext: {runAsUser: 1000660000}, containers: [{name: c}]}}
  - {kind: Event, metadata: {name: e}, involvedObject: {kind: Pod, name: p, uid: p}, reason: FailedCreatePodSandBox, lastTimestamp: "2026-01-01T00:59:40Z", message: "runc create failed: unable to start container process: unable to setup user: invalid argument"}
- about: the image has such a user
  why: Pod/default/p
  answer: runtime RunContainerError
  says: [lacks the image's user]
  objects:
  - {kind: Pod, metadata: *p, spec: {nodeName: n1, containers: [{name: c}]}, status: {phase: Running, containerStatuses: [{name: c, state: {waiting: {reason: RunContainerError, message: "unable to start container process: unable to setup user: invalid argument: unknown"}}}]}}
- about: a privileged container changes a setting of the kernel
  why: Pod/default/p
  answer: workload CrashLoopBackOff
  says: [runs without root, started with sudo]
  objects: [{kind: Pod, metadata: *p, status: *crashing, spec: {nodeName: n1, containers: [{name: c, securityContext: {privileged: true}}]}}]
  observed: {the log of p/c: "sysctl: error setting key 'vm.max_map_count': Permission denied"}
- about: an ordinary container would be denied with root too
  why: Pod/default/p
  answer: workload CrashLoopBackOff
  omits: [runs without root]
  objects: [{kind: Pod, metadata: *p, status: *crashing, spec: {nodeName: n1, containers: [{name: c}]}}]
  observed: {the log of p/c: "error: open /data/db: Permission denied"}
- about: the developer's own ID cannot write to the mounted sources
  why: Pod/default/p
  answer: workload CrashLoopBackOff
  says: [belong to the container's user 0, set runAsUser to 0]
  objects: [{kind: Pod, metadata: *p, status: *crashing, spec: {nodeName: n1, securityContext: {runAsUser: 1000}, volumes: [{name: src, hostPath: {path: /home/me/src}}], containers: [{name: c}]}}]
  observed: {the log of p/c: "error: open /src/cache: Permission denied"}
- about: the proxy of the node is down
  why: Pod/default/p
  answer: image ErrImagePull
  says: [cannot connect to the proxy, HTTPS_PROXY]
  objects:
  - {kind: Pod, metadata: *p, spec: {nodeName: n1, containers: [{name: c, image: "app:1"}]}, status: {phase: Pending, containerStatuses: [{name: c, image: "app:1", state: {waiting: {reason: ErrImagePull, message: "failed to do request: proxyconnect tcp: dial tcp 127.0.0.1:3128: connect: connection refused"}}}]}}
