# A new installation has these values without this file. An upgrade adds no privilege by itself, so pass this file to
# give an older installation all that the label rollcall.dev/mode=Automatic needs:
#
#   helm upgrade rollcall charts/rollcall -n rollcall-system --reset-then-reuse-values -f charts/rollcall/recommended.yaml
#
# values.yaml explains each value.

agent:
  sever:
    enabled: true
    handover: true

controller:
  watchServices: true
  derivedSettings:
    failover:
      handover: HTTP
      handoverToLastPod: true
      moveSessions: true
      onErrors: true
      onSlowAnswers: true
    followEndpoints: {}
  preStopSeconds: 5
