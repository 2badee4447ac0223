# The recorder's APIService. The condition's text matches kube-aggregator's.
cases:
- about: the recorder is stopped
  why: APIService/v1.history.trireme.dev
  answer: recorder RecorderUnavailable
  says: ["failing or missing response", "2026-01-01T00:50:00Z"]
  objects:
  - kind: APIService
    metadata: {name: v1.history.trireme.dev, uid: h}
    spec: {group: history.trireme.dev}
    status:
      conditions:
      - {type: Available, status: "False", reason: FailedDiscoveryCheck, message: failing or missing response, lastTransitionTime: "2026-01-01T00:50:00Z"}
- about: the recorder is running
  why: APIService/v1.history.trireme.dev
  answer: none Healthy
  objects:
  - {kind: APIService, metadata: {name: v1.history.trireme.dev, uid: h}, spec: {group: history.trireme.dev}, status: {conditions: [{type: Available, status: "True"}]}}
