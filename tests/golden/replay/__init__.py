"""Replays recordings of Kubernetes and etcd against a server. The formats are described in ../README.md."""
