# Kinds without dedicated rules.
cases:
- about: a custom resource without a status
  why: Widget/default/w
  answer: none NotChecked
  objects:
  - {kind: Widget, metadata: {name: w, namespace: default, uid: w, generation: 1}, status: {}}
- about: a Ready custom resource
  why: Widget/default/w
  answer: none Healthy
  objects:
  - {kind: Widget, metadata: {name: w, namespace: default, uid: w, generation: 1}, status: {conditions: [{type: Ready, status: "True"}]}}
- about: a custom resource that was Ready before its last change
  why: Widget/default/w
  answer: controllers NotObserved
  objects:
  - {kind: Widget, metadata: {name: w, namespace: default, uid: w, generation: 2}, status: {conditions: [{type: Ready, status: "True", observedGeneration: 1}]}}
- about: a Stalled custom resource
  why: Widget/default/w
  answer: controllers BuildFailed
  objects:
  - {kind: Widget, metadata: {name: w, namespace: default, uid: w, generation: 1}, status: {conditions: [{type: Stalled, status: "True", reason: BuildFailed}]}}
- about: a ConfigMap only holds data
  why: ConfigMap/default/w
  answer: none Healthy
  objects:
  - {kind: ConfigMap, metadata: {name: w, namespace: default, uid: w, generation: 1}, status: {}}
