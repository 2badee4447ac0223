# A healthy Service whose Pod listens on port 8080, a client Pod, and the policies of each case.
shared:
- {kind: Namespace, metadata: {name: default, uid: ns, labels: {team: shop}}}
- {kind: Node, metadata: {name: n1, uid: n1}, status: {conditions: [{type: Ready, status: "True"}]}}
- kind: Service
  metadata: {name: web, namespace: default, uid: s}
  spec: {type: ClusterIP, selector: {app: web}, ports: [{port: 80, targetPort: http}]}
- kind: Pod
  metadata: {name: web-1, namespace: default, uid: a, labels: {app: web}}
  spec: {nodeName: n1, containers: [{name: c, ports: [{name: http, containerPort: 8080}]}]}
  status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
- {kind: Pod, metadata: {name: client-1, namespace: default, uid: b, labels: {app: client}}, status: {phase: Running}}
- kind: EndpointSlice
  metadata: {name: web-x, namespace: default, uid: e, labels: {kubernetes.io/service-name: web}}
  endpoints: [{addresses: [10.0.0.2], conditions: {ready: true}}]
cases:
- about: a default-deny policy
  why: Service/default/web
  answer: client BlockedByNetworkPolicy
  says: ["blocked by NetworkPolicy default/deny: no ingress rule allows port 8080/TCP", "kubectl describe networkpolicy deny"]
  objects:
  - &deny {kind: NetworkPolicy, metadata: {name: deny, namespace: default, uid: d}, spec: {podSelector: {}, policyTypes: [Ingress]}}
- about: a rule allows the Service's port instead of the target port
  why: Service/default/web
  answer: client BlockedByNetworkPolicy
  says: ["NetworkPolicies default/allow, default/deny", "8080/TCP"]
  objects:
  - *deny
  - {kind: NetworkPolicy, metadata: {name: allow, namespace: default, uid: p}, spec: {ingress: [{ports: [{port: 80}]}]}}
- about: a rule's selector has a typo
  why: Service/default/web
  answer: client BlockedByNetworkPolicy
  says: ["only to Pods that do not exist", "cleint"]
  objects:
  - {kind: NetworkPolicy, metadata: {name: allow, namespace: default, uid: p}, spec: {ingress: [{from: [{podSelector: {matchLabels: {app: cleint}}}]}]}}
- about: another policy allows the client
  why: Service/default/web
  answer: none Healthy
  says: ["its clients are limited by NetworkPolicies default/allow, default/deny"]
  objects:
  - *deny
  - {kind: NetworkPolicy, metadata: {name: allow, namespace: default, uid: p}, spec: {ingress: [{from: [{namespaceSelector: {matchLabels: {team: shop}}}]}]}}
- about: only another namespace is allowed
  why: Service/default/web
  answer: none Healthy
  says: ["those from client-1 are blocked by NetworkPolicy default/allow"]
  objects:
  - {kind: NetworkPolicy, metadata: {name: allow, namespace: default, uid: p}, spec: {ingress: [{from: [{namespaceSelector: {matchLabels: {team: ops}}}]}]}}
- about: the client's egress is denied
  why: Service/default/web
  answer: none Healthy
  says: ["those from client-1 are blocked by NetworkPolicy default/silence"]
  objects:
  - {kind: NetworkPolicy, metadata: {name: silence, namespace: default, uid: p}, spec: {podSelector: {matchLabels: {app: client}}, policyTypes: [Egress]}}
- about: the policy selects other Pods
  why: Service/default/web
  answer: none Healthy
  objects:
  - {kind: NetworkPolicy, metadata: {name: db, namespace: default, uid: p}, spec: {podSelector: {matchLabels: {app: db}}}}
