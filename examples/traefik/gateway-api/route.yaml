# Sends requests for web.localhost to the Service of examples/web.yaml, through the Gateway of `trireme up --ingress`.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: web
spec:
  parentRefs:
    - name: traefik
      namespace: traefik
  hostnames: [web.localhost]
  rules:
    - backendRefs:
        - name: web
          port: 80
