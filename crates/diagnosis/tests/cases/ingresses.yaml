# Ingresses.
shared:
- {kind: IngressClass, metadata: {name: traefik, uid: c}}
- {kind: Service, metadata: {name: web, namespace: default, uid: s}, spec: {ports: [{name: http, port: 80, targetPort: 8080}]}}
- {kind: EndpointSlice, metadata: {name: web-1, namespace: default, uid: e, labels: {kubernetes.io/service-name: web}}, endpoints: [{addresses: [10.244.0.5]}]}
- {kind: Service, metadata: {name: empty, namespace: default, uid: t}, spec: {selector: {app: none}, ports: [{port: 80}]}}
cases:
- about: it has an address and endpoints
  why: Ingress/default/site
  answer: none Healthy
  objects:
  - {kind: Ingress, metadata: {name: site, namespace: default, uid: i}, spec: {rules: [{http: {paths: [{backend: {service: {name: web, port: {name: http}}}}]}}]}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}
- about: its Service does not exist
  why: Ingress/default/site
  answer: client ServiceNotFound
  objects:
  - {kind: Ingress, metadata: {name: site, namespace: default, uid: i}, spec: {rules: [{http: {paths: [{backend: {service: {name: wbe, port: {number: 80}}}}]}}]}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}
- about: its default backend does not exist
  why: Ingress/default/site
  answer: client ServiceNotFound
  objects:
  - {kind: Ingress, metadata: {name: site, namespace: default, uid: i}, spec: {defaultBackend: {service: {name: wbe, port: {number: 80}}}}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}
- about: it names the Pod's port
  why: Ingress/default/site
  answer: client ServicePortNotFound
  objects:
  - {kind: Ingress, metadata: {name: site, namespace: default, uid: i}, spec: {rules: [{http: {paths: [{backend: {service: {name: web, port: {number: 8080}}}}]}}]}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}
- about: its Service has no Pods
  why: Ingress/default/site
  answer: client NoEndpoints
  objects:
  - {kind: Ingress, metadata: {name: site, namespace: default, uid: i}, spec: {rules: [{http: {paths: [{backend: {service: {name: empty, port: {number: 80}}}}]}}]}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}
- about: its certificate is missing
  why: Ingress/default/site
  answer: client SecretNotFound
  objects:
  - {kind: Ingress, metadata: {name: site, namespace: default, uid: i}, spec: {tls: [{secretName: site}], rules: [{http: {paths: [{backend: {service: {name: web, port: {name: http}}}}]}}]}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}
- about: the caller may not read Secrets
  why: Ingress/default/site
  answer: none NotChecked
  unseen: [Secret]
  objects:
  - {kind: Ingress, metadata: {name: site, namespace: default, uid: i}, spec: {tls: [{secretName: site}], rules: [{http: {paths: [{backend: {service: {name: web, port: {name: http}}}}]}}]}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}
- about: the caller may not read Services
  why: Ingress/default/site
  answer: none NotChecked
  unseen: [Service]
  objects:
  - {kind: Ingress, metadata: {name: site, namespace: default, uid: i}, spec: {rules: [{http: {paths: [{backend: {service: {name: web, port: {name: http}}}}]}}]}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}
- about: its class does not exist
  why: Ingress/default/site
  answer: client IngressClassNotFound
  objects:
  - {kind: Ingress, metadata: {name: site, namespace: default, uid: i}, spec: {ingressClassName: nginx, rules: [{http: {paths: [{backend: {service: {name: web, port: {name: http}}}}]}}]}, status: {}}
- about: it names no class, and there is no default
  why: Ingress/default/site
  answer: client NoIngressClass
  objects:
  - {kind: Ingress, metadata: {name: site, namespace: default, uid: i}, spec: {rules: [{http: {paths: [{backend: {service: {name: web, port: {name: http}}}}]}}]}, status: {}}
- about: its controller publishes no address, which some never do
  why: Ingress/default/site
  answer: none NotChecked
  objects:
  - {kind: Ingress, metadata: {name: site, namespace: default, uid: i}, spec: {ingressClassName: traefik, rules: [{http: {paths: [{backend: {service: {name: web, port: {name: http}}}}]}}]}, status: {}}
