# SGLang, started with --enable-metrics.
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata:
  name: sglang
  namespace: shop
spec:
  servers:
    selector:
      matchLabels:
        app: sglang
    port: http
    probe:
      # /health generates a token, and takes a second or more. With --api-key, use /health and set
      # SGLANG_ENABLE_HEALTH_ENDPOINT_GENERATION=false.
      http: {path: /v1/models}
      progress: {preset: sglang}
    failover:
      mode: Automatic
      sever:
        mode: Paced
