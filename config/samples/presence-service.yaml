# The pods of a Service. Rollcall takes the port from the Service, and the probe from the pods' readiness
# probe. status.fromService shows the result.
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata:
  name: web
  namespace: shop
spec:
  servers:
    service: web
    failover:
      mode: Automatic
