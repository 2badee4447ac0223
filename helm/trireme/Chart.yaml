apiVersion: v2
name: trireme
description: A Kubernetes-compatible control plane with end-to-end tracing, hosted on an existing cluster
type: application
version: 0.2.0
appVersion: "0.2.0"
kubeVersion: ">=1.27.0-0"
keywords: [kubernetes, control-plane, tracing]
