# Read replicas of Redis or Valkey. A slow command, such as KEYS, blocks the whole server. Don't select
# the primary: clients have nowhere else to write.
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata:
  name: redis-replicas
  namespace: shop
spec:
  servers:
    selector:
      matchLabels:
        app: redis
        role: replica
    port: redis
    probe:
      tcp: {preset: redis}
    failover:
      mode: Automatic
      clientsPerSecond: 20
      sever:
        mode: Paced
