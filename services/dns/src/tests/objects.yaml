namespaces:
  - metadata: {name: default}
  - metadata: {name: empty}

services:
  # 2.3: with a cluster IP
  - metadata: {name: kubernetes, namespace: default}
    spec: {type: ClusterIP, clusterIP: 10.3.0.1, clusterIPs: [10.3.0.1], ports: [{name: https, port: 443, protocol: TCP}]}
  - metadata: {name: six, namespace: default}
    spec: {clusterIP: "2001:db8::1", clusterIPs: ["2001:db8::1"], ports: [{port: 80, protocol: TCP}]}
  - metadata: {name: both, namespace: default}
    spec:
      clusterIP: 10.3.0.3
      clusterIPs: [10.3.0.3, "2001:db8::3"]
      ports: [{name: dns, port: 53, protocol: UDP}, {name: dns-tcp, port: 53, protocol: TCP}]
  # 2.4: headless
  - metadata: {name: headless, namespace: default}
    spec: {clusterIP: None, clusterIPs: [None], ports: [{name: https, port: 443, protocol: TCP}]}
  - metadata: {name: unready, namespace: default}
    spec: {clusterIP: None, clusterIPs: [None], ports: [{name: https, port: 443, protocol: TCP}]}
  - metadata: {name: portless, namespace: default}
    spec: {clusterIP: None, clusterIPs: [None]}
  # 2.5: ExternalName
  - metadata: {name: foo, namespace: default}
    spec: {type: ExternalName, externalName: www.example.com}
  - metadata: {name: inner, namespace: default}
    spec: {type: ExternalName, externalName: kubernetes.default.svc.cluster.local}
  - metadata: {name: nowhere, namespace: default}
    spec: {type: ExternalName, externalName: gone.default.svc.cluster.local}
  - metadata: {name: ring, namespace: default}
    spec: {type: ExternalName, externalName: ring.default.svc.cluster.local}
  - metadata: {name: digits, namespace: default}
    spec: {type: ExternalName, externalName: 192.0.2.1}

slices:
  - metadata: {name: kubernetes, namespace: default, labels: {kubernetes.io/service-name: kubernetes}}
    addressType: IPv4
    endpoints: [{addresses: [192.0.2.7], conditions: {ready: true}}]
    ports: [{name: https, port: 6443, protocol: TCP}]
  # The same Pod as my-pet-2, which this Service selects too.
  - metadata: {name: both, namespace: default, labels: {kubernetes.io/service-name: both}}
    addressType: IPv4
    endpoints: [{addresses: [10.4.0.101], conditions: {ready: true}}]
    ports: [{name: dns, port: 53, protocol: UDP}]
  - metadata: {name: headless-1, namespace: default, labels: {kubernetes.io/service-name: headless}}
    addressType: IPv4
    endpoints:
      - {addresses: [10.4.0.100], hostname: my-pet, conditions: {ready: true}}
      - {addresses: [10.4.0.101], hostname: my-pet-2, conditions: {}}
      - {addresses: [10.4.0.102], conditions: {ready: true}}
      - {addresses: [10.4.0.103], hostname: ill, conditions: {ready: false, serving: false}}
      - {addresses: [10.4.0.104], hostname: going, conditions: {ready: false, serving: true, terminating: true}}
    ports: [{name: https, port: 8443, protocol: TCP}]
  - metadata: {name: headless-2, namespace: default, labels: {kubernetes.io/service-name: headless}}
    addressType: IPv6
    endpoints: [{addresses: ["2001:db8::64"], hostname: my-pet, conditions: {ready: true}}]
    ports: [{name: https, port: 8443, protocol: TCP}]
  - metadata: {name: unready, namespace: default, labels: {kubernetes.io/service-name: unready}}
    addressType: IPv4
    endpoints: [{addresses: [10.4.0.110], hostname: ill, conditions: {ready: false}}]
    ports: [{name: https, port: 8443, protocol: TCP}]
  - metadata: {name: portless, namespace: default, labels: {kubernetes.io/service-name: portless}}
    addressType: IPv4
    endpoints: [{addresses: [10.4.0.120], conditions: {ready: true}}]

pods:
  - metadata: {name: pet, namespace: default}
    status: {podIPs: [{ip: 10.4.0.100}]}
