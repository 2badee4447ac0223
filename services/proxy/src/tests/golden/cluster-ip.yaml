steps:
# No endpoint yet: connections are rejected.
- services: [&web {metadata: {name: web, namespace: default}, spec: {clusterIP: 10.96.0.5, clusterIPs: [10.96.0.5], ports: [{name: http, port: 80, targetPort: 8080, protocol: TCP}]}}]
# One endpoint is ready, one is not.
- services: [*web]
  slices:
  - metadata: {name: web-1, namespace: default, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: http, port: 8080, protocol: TCP}]
    endpoints:
    - {addresses: [10.244.0.2], conditions: {ready: true, serving: true, terminating: false}, nodeName: node-1}
    - {addresses: [10.244.1.2], conditions: {ready: false, serving: false, terminating: false}, nodeName: node-2}
# Both are ready.
- services: [*web]
  slices:
  - metadata: {name: web-1, namespace: default, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: http, port: 8080, protocol: TCP}]
    endpoints:
    - {addresses: [10.244.0.2], conditions: {ready: true}, nodeName: node-1}
    - {addresses: [10.244.1.2], conditions: {ready: true}, nodeName: node-2}
# An irrelevant change.
- services: [*web]
  slices:
  - metadata: {name: web-1, namespace: default, labels: {kubernetes.io/service-name: web}, annotations: {new: "yes"}}
    addressType: IPv4
    ports: [{name: http, port: 8080, protocol: TCP}]
    endpoints:
    - {addresses: [10.244.0.2], conditions: {ready: true}, nodeName: node-1}
  - metadata: {name: web-2, namespace: default, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: http, port: 8080, protocol: TCP}]
    endpoints:
    - {addresses: [10.244.1.2], conditions: {ready: true}, nodeName: node-2}
# Both are terminating; one is still serving.
- services: [*web]
  slices:
  - metadata: {name: web-1, namespace: default, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: http, port: 8080, protocol: TCP}]
    endpoints:
    - {addresses: [10.244.0.2], conditions: {ready: false, serving: true, terminating: true}, nodeName: node-1}
    - {addresses: [10.244.1.2], conditions: {ready: false, serving: false, terminating: true}, nodeName: node-2}
# The traffic policy is Local, and this node has no endpoint.
- services: [{metadata: {name: web, namespace: default}, spec: {clusterIP: 10.96.0.5, internalTrafficPolicy: Local, ports: [{name: http, port: 80, protocol: TCP}]}}]
  slices:
  - metadata: {name: web-1, namespace: default, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: http, port: 8080, protocol: TCP}]
    endpoints:
    - {addresses: [10.244.1.2], conditions: {ready: true}, nodeName: node-2}
# The Service is deleted.
- services: []
