# Services of type LoadBalancer, with the Events of upstream's service controller.
shared:
- {kind: Service, metadata: {name: web, namespace: default, uid: s}, spec: {type: LoadBalancer, ports: [{port: 80}]}}
- kind: EndpointSlice
  metadata: {name: web-x, namespace: default, uid: e, labels: {kubernetes.io/service-name: web}}
  endpoints: [{conditions: {ready: true}}]
cases:
- about: no controller has observed it
  why: Service/default/web
  answer: cloud-controller LoadBalancerPending
  says: [run a cloud controller]
- about: the pool is exhausted, and a later attempt has begun
  why: Service/default/web
  answer: cloud-controller LoadBalancerPending
  says: ["has no address yet: the address pool 10.0.0.0/30 is exhausted.", --load-balancer-pool]
  objects:
  - kind: Event
    metadata: {name: failed, namespace: default}
    involvedObject: {kind: Service, namespace: default, name: web, uid: s}
    reason: SyncLoadBalancerFailed
    message: "Error syncing load balancer: failed to ensure load balancer: the address pool 10.0.0.0/30 is exhausted"
    lastTimestamp: "2026-01-01T00:58:00Z"
  - kind: Event
    metadata: {name: ensuring, namespace: default}
    involvedObject: {kind: Service, namespace: default, name: web, uid: s}
    reason: EnsuringLoadBalancer
    message: Ensuring load balancer
    lastTimestamp: "2026-01-01T00:59:00Z"
- about: its class has no controller
  why: Service/default/web
  answer: cloud-controller LoadBalancerPending
  says: [class example.com/lb]
  objects:
  - {kind: Service, metadata: {name: web, namespace: default, uid: s}, spec: {type: LoadBalancer, loadBalancerClass: example.com/lb}}
- about: another Service has its published port
  why: Service/default/web
  answer: cloud-controller PortConflict
  says: [Service default/shop has it]
  objects:
  - kind: Service
    metadata: {name: web, namespace: default, uid: s}
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 10.0.0.1, ports: [{port: 80, protocol: TCP, error: trireme.dev/PortConflict}]}]}}
  - kind: Event
    metadata: {name: conflict, namespace: default}
    involvedObject: {kind: Service, namespace: default, name: web, uid: s}
    reason: PortConflict
    message: Port 80 is not published on the host, because Service default/shop has it; it is served at 10.0.0.1
    lastTimestamp: "2026-01-01T00:59:00Z"
- about: it has its address and its port
  why: Service/default/web
  answer: none Healthy
  objects:
  - kind: Service
    metadata: {name: web, namespace: default, uid: s}
    spec: {type: LoadBalancer, ports: [{port: 80}]}
    status: {loadBalancer: {ingress: [{ip: 10.0.0.1, ports: [{port: 80, protocol: TCP}]}]}}
- about: the cloud-controller has stopped
  why: Service/default/web
  answer: cloud-controller LoadBalancerPending
  says: [is not running]
  objects:
  - {kind: Lease, metadata: {name: trireme-cloud-controller-0, namespace: kube-system, uid: l}, spec: {holderIdentity: gone, leaseDurationSeconds: 15, renewTime: "2026-01-01T00:50:00.000000Z"}}
