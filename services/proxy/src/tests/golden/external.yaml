steps:
- node: &node {metadata: {name: node-1}, status: {addresses: [{type: InternalIP, address: 192.168.7.1}]}}
  services:
  - metadata: {name: web, namespace: default}
    spec: {type: NodePort, clusterIP: 10.96.0.5, externalIPs: [203.0.113.5], ports: [{port: 80, nodePort: 30080}]}
  slices: &slices
  - metadata: {name: web-1, namespace: default, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: "", port: 8080, protocol: TCP}]
    endpoints:
    - {addresses: [10.244.0.2], conditions: {ready: true}, nodeName: node-1}
    - {addresses: [10.244.1.2], conditions: {ready: true}, nodeName: node-2}
# The client's address is preserved; the load balancer restricts source ranges.
- node: *node
  services:
  - &local
    metadata: {name: web, namespace: default}
    spec: {type: LoadBalancer, externalTrafficPolicy: Local, clusterIP: 10.96.0.5, loadBalancerSourceRanges: [198.51.100.0/24, 203.0.113.0/28], ports: [{port: 80, nodePort: 30080}]}
    status: {loadBalancer: {ingress: [{ip: 203.0.113.9, ipMode: VIP}, {ip: 203.0.113.10, ipMode: Proxy}]}}
  slices: *slices
# The only endpoint is on another node: dropped, except for in-cluster traffic.
- node: *node
  services: [*local]
  slices:
  - metadata: {name: web-1, namespace: default, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: "", port: 8080, protocol: TCP}]
    endpoints:
    - {addresses: [10.244.1.2], conditions: {ready: true}, nodeName: node-2}
# No endpoints at all: rejected. The node also has a new address.
- node: {metadata: {name: node-1}, status: {addresses: [{type: InternalIP, address: 192.168.7.2}]}}
  services: [*local]
