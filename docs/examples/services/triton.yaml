# Triton Inference Server. If one model stalls, the clients of all its models are moved.
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata:
  name: triton
  namespace: shop
spec:
  servers:
    selector:
      matchLabels:
        app: triton
    port: http
    probe:
      http: {path: /v2/health/ready}
      progress: {preset: triton}
    failover:
      mode: Automatic
      sever:
        mode: Paced
