apiVersion: v2
name: web
description: The chart of the Helm client test, with a CRD and hooks.
version: 1.0.0
