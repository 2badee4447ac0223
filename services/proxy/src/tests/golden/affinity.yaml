steps:
- services:
  - metadata: {name: web, namespace: default}
    spec: {clusterIP: 10.96.0.5, sessionAffinity: ClientIP, sessionAffinityConfig: {clientIP: {timeoutSeconds: 60}}, ports: [{name: http, port: 80}]}
  slices: &slices
  - metadata: {name: web-1, namespace: default, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: http, port: 8080}]
    endpoints: [{addresses: [10.244.0.2], conditions: {ready: true}}, {addresses: [10.244.0.3], conditions: {ready: true}}]
# A different timeout, and one endpoint fewer.
- services:
  - metadata: {name: web, namespace: default}
    spec: {clusterIP: 10.96.0.5, sessionAffinity: ClientIP, ports: [{name: http, port: 80}]}
  slices:
  - metadata: {name: web-1, namespace: default, labels: {kubernetes.io/service-name: web}}
    addressType: IPv4
    ports: [{name: http, port: 8080}]
    endpoints: [{addresses: [10.244.0.3], conditions: {ready: true}}]
# No affinity.
- services: [{metadata: {name: web, namespace: default}, spec: {clusterIP: 10.96.0.5, ports: [{name: http, port: 80}]}}]
  slices: *slices
