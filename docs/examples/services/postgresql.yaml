# Read replicas of PostgreSQL. Programs keep pools of connections to them. Don't select
# the primary: clients have nowhere else to write.
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata:
  name: replicas
  namespace: shop
spec:
  servers:
    selector:
      matchLabels:
        app: postgresql
        role: replica
    port: postgresql
    probe:
      # Begins a login as the user rollcall, who doesn't have to exist. Add `tls: {}` if the server
      # requires TLS.
      tcp: {preset: postgresql}
    overload:
      # A new backend needs longer while PostgreSQL writes a checkpoint.
      answerTime: 1s
    failover:
      mode: Automatic
      clientsPerSecond: 20
      sever:
        mode: Paced
