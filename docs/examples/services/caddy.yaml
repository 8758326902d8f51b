# Caddy. Its admin port 2019 listens on localhost, and has no login. Keep it there, and give the
# metrics a site of their own in the Caddyfile:
#
#   {
#       metrics
#   }
#   :9180 {
#       metrics
#   }
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata:
  name: caddy
  namespace: shop
spec:
  servers:
    selector:
      matchLabels:
        app: caddy
    port: http
    probe:
      http: {path: /healthz}
      progress: {preset: caddy, port: 9180}
    failover:
      mode: Automatic
      sever:
        mode: Paced
