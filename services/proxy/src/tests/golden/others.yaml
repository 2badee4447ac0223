steps:
- services:
  - {metadata: {name: headless, namespace: default}, spec: {clusterIP: None, clusterIPs: [None], ports: [{port: 80}]}}
  - {metadata: {name: alias, namespace: default}, spec: {type: ExternalName, externalName: example.org, ports: [{port: 80}]}}
  - {metadata: {name: foreign, namespace: default, labels: {service.kubernetes.io/service-proxy-name: x}}, spec: {clusterIP: 10.96.0.6, ports: [{port: 80}]}}
  - {metadata: {name: six, namespace: default}, spec: {clusterIP: "fd00::1", clusterIPs: ["fd00::1"], ports: [{port: 80}]}}
  - {metadata: {name: dns, namespace: kube-system}, spec: {clusterIP: 10.96.0.10, ports: [{name: dns, port: 53, protocol: UDP}, {name: dns-tcp, port: 53, protocol: TCP}, {name: odd, port: 1, protocol: QUIC}]}}
  slices:
  - metadata: {name: dns-1, namespace: kube-system, labels: {kubernetes.io/service-name: dns}}
    addressType: IPv4
    ports: [{name: dns, port: 1053, protocol: UDP}, {name: dns-tcp, port: 1053, protocol: TCP}, {name: other, port: 9}]
    endpoints: [{addresses: [10.244.0.2]}]
  - metadata: {name: dns-6, namespace: kube-system, labels: {kubernetes.io/service-name: dns}}
    addressType: IPv6
    ports: [{name: dns, port: 1053, protocol: UDP}]
    endpoints: [{addresses: ["fd00::2"]}]
