# A gRPC service with streams. The server registers grpc.health.v1.Health, and reports
# SERVING for this service only while its handlers make progress.
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata:
  name: quotes
  namespace: shop
spec:
  servers:
    selector:
      matchLabels:
        app: quotes
    port: grpc
    probe:
      grpc:
        service: shop.v1.Quotes
    failover:
      mode: Automatic
      clientsPerSecond: 100
      sever:
        mode: Paced
