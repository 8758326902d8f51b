# A chat over WebSockets. Rollcall probes it over HTTP, on the same port.
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata:
  name: chat
  namespace: shop
spec:
  servers:
    selector:
      matchLabels:
        app: chat
    port: http
    probe:
      http:
        path: /healthz
    failover:
      mode: Automatic
      # A client that reconnects signs in again and fetches the messages it missed.
      clientsPerSecond: 50
      sever:
        # The clients reconnect, so a short deadline costs them little. The default is 30s.
        after: 4s
    # A new pod gets its share of the open connections.
    rebalance:
      mode: Automatic
