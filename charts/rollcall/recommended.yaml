# With these values, one label protects a Service, or all Services of a namespace:
#
#   helm install rollcall charts/rollcall -n rollcall-system --create-namespace -f charts/rollcall/recommended.yaml --wait
#   kubectl label service web rollcall.dev/mode=Automatic
#
# Rollcall only watches the other Services. docs/services.md has the details.

# Three pods without volumes. They also fit on one node.
profile: small

agent:
  sever:
    # SECURITY.md lists the privileges of the severer, and those that handover adds.
    enabled: true
    handover: true

controller:
  watchServices: true
  # What the label adds to the mode Automatic. These settings move clients without a reset.
  derivedSettings:
    failover:
      handover: HTTP
      handoverToLastPod: true
      onErrors: true
      onSlowAnswers: true
    followEndpoints: {}
  # New pods of labelled Services keep serving for this long after their deletion, while their clients move.
  preStopSeconds: 5
  # If a node fails, only the clients of labelled Services move. Automatic moves those of all Services.
  nodeFailover: Advise
