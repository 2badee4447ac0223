# Pods with ResourceClaims. The messages are those of kube-scheduler, the kubelet and the claim controller of 1.37.
shared: []
cases:
- about: the claim does not exist, and the scheduler reports nothing
  why: Pod/default/p
  answer: client ResourceClaimNotFound
  says: ["names the ResourceClaim gpu"]
  observed: {ResourceClaim default/gpu: null}
  objects:
  - &new {kind: Pod, metadata: &p {name: p, namespace: default, uid: p}, spec: &named {resourceClaims: [{name: a, resourceClaimName: gpu}]}, status: {phase: Pending}}
- about: a claim that cannot be read is not called missing
  why: Pod/default/p
  answer: scheduler Pending
  objects: [*new]
- about: the template does not exist
  why: Pod/default/p
  answer: client ResourceClaimTemplateNotFound
  observed: {ResourceClaimTemplate default/t: null}
  objects:
  - &templated {kind: Pod, metadata: *p, spec: {resourceClaims: [{name: a, resourceClaimTemplateName: t}]}, status: {phase: Pending}}
- about: the claim has not been created from its template yet
  why: Pod/default/p
  answer: controllers ResourceClaimPending
  objects: [*templated]
- about: a quota forbids the claim
  why: Pod/default/p
  answer: admission FailedResourceClaimCreation
  says: [exceeded quota]
  objects:
  - *templated
  - {kind: Event, metadata: {name: e, namespace: default}, involvedObject: &ref {kind: Pod, namespace: default, name: p, uid: p}, reason: FailedResourceClaimCreation, lastTimestamp: "2026-01-01T00:59:00Z",
     message: 'PodResourceClaim a: create ResourceClaim p-a-: resourceclaims "p-a-x" is forbidden: exceeded quota: q'}
- about: the class does not exist
  why: Pod/default/p
  answer: client DeviceClassNotFound
  says: [DeviceClass gpus]
  observed:
    ResourceClaim default/gpu: &claim {kind: ResourceClaim, metadata: {name: gpu, namespace: default}, spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpus}}]}}}
    DeviceClass gpus: null
  objects: [*new]
- about: only another driver has published devices
  why: Pod/default/p
  answer: node NoResourceSlices
  says: [of the driver gpu.example.com]
  observed:
    ResourceClaim default/gpu: *claim
    DeviceClass gpus: &class {kind: DeviceClass, metadata: {name: gpus}, spec: {selectors: [{cel: {expression: "device.driver == 'gpu.example.com'"}}]}}
    the list of ResourceSlice objects:
    - {metadata: {name: nic}, spec: {driver: nic.example.com, pool: {name: n1}, devices: [{name: eth}]}}
  objects:
  - &short {kind: Pod, metadata: *p, spec: *named, status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable,
      message: "0/2 nodes are available: 1 cannot allocate all claims, 1 node(s) had untolerated taint(s). preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling."}]}}
- about: every device is allocated
  why: Pod/default/p
  answer: scheduler DevicesInUse
  says: [ResourceClaim team/other, "reserved for [q]"]
  observed:
    ResourceClaim default/gpu: *claim
    DeviceClass gpus: *class
    the list of ResourceSlice objects: &slices
    - {metadata: {name: gpu}, spec: {driver: gpu.example.com, pool: {name: n1}, devices: [{name: gpu-0}]}}
    the list of ResourceClaim objects:
    - {metadata: {name: other, namespace: team}, status: {reservedFor: [{name: q}], allocation: {devices: {results: [{driver: gpu.example.com, pool: n1, device: gpu-0}]}}}}
  objects: [*short]
- about: a device is free, but does not match
  why: Pod/default/p
  answer: scheduler InsufficientDevices
  says: [match the selectors]
  observed: {ResourceClaim default/gpu: *claim, DeviceClass gpus: *class, the list of ResourceSlice objects: *slices, the list of ResourceClaim objects: []}
  objects: [*short]
- about: the slices cannot be read
  why: Pod/default/p
  answer: scheduler InsufficientDevices
  says: ["1 of 2 nodes: cannot allocate all claims"]
  objects: [*short]
- about: a selector fails
  why: Pod/default/p
  answer: client DeviceSelectorError
  says: [kubectl edit deviceclass gpus, "no such key: model"]
  objects:
  - {kind: Pod, metadata: *p, spec: *named, status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: SchedulerError,
      message: 'running "DynamicResources" filter plugin: class gpus: selector #0 on device gpu.example.com/n1/gpu-0: CEL runtime error: no such key: model'}]}}
- about: the driver has not attached the device
  why: Pod/default/p
  answer: node BindingConditionsPending
  says: [report Attached for the device gpu-0]
  observed:
    ResourceClaim default/gpu: {kind: ResourceClaim, metadata: {name: gpu, namespace: default}, status: {reservedFor: [{uid: p}],
      allocation: {devices: {results: [{driver: gpu.example.com, pool: n1, device: gpu-0, bindingConditions: [Attached]}]}}}}
  objects: [*new]
- about: the driver is not registered on the node
  why: Pod/default/p
  answer: node FailedPrepareDynamicResources
  says: [gpu.example.com is not registered on n1]
  unseen: [Node]
  objects:
  - &bound {kind: Pod, metadata: *p, spec: {nodeName: n1}, status: {phase: Pending}}
  - {kind: Event, metadata: {name: e, namespace: default}, involvedObject: *ref, reason: FailedPrepareDynamicResources, lastTimestamp: "2026-01-01T00:59:00Z",
     message: "Failed to prepare dynamic resources: prepare dynamic resources: DRA driver gpu.example.com is not registered"}
- about: the driver fails to prepare a device
  why: Pod/default/p
  answer: node FailedPrepareDynamicResources
  says: [out of slots, log of the driver's Pod on n1]
  unseen: [Node]
  objects:
  - *bound
  - {kind: Event, metadata: {name: e, namespace: default}, involvedObject: *ref, reason: FailedPrepareDynamicResources, lastTimestamp: "2026-01-01T00:59:00Z",
     message: "Failed to prepare dynamic resources: prepare dynamic resources: NodePrepareResources failed for ResourceClaim gpu: out of slots"}
