"""Runs third-party programs on a cluster with real Pods, and checks what their quick starts promise."""
