# An HTTP/1.1 service. Answer /healthz with the same threads that answer clients. If
# /healthz has a thread of its own, it still answers when all others hang.
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata:
  name: api
  namespace: shop
spec:
  servers:
    selector:
      matchLabels:
        app: api
    port: http
    probe:
      http:
        path: /healthz
        codes: ["200"]
    failover:
      mode: Automatic
      clientsPerSecond: 100
      sever:
        mode: Paced
