# Read replicas of Redis or Valkey. A slow command, such as KEYS, blocks the whole server. Don't select
# the primary: clients have nowhere else to write.
#
# A server with a password tells the probe BUSY, LOADING or MASTERDOWN only after a login. Add this user
# to redis.conf. Without it, Rollcall puts a server that answers with these errors back in service:
#
#   user rollcall on nopass +ping +dbsize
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
