# Pods that clients connect to. With mode Automatic, Rollcall moves clients off a hung pod. Without a
# mode, it only reports what it would do.
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata:
  name: servers
  namespace: rollcall-system
spec:
  servers:
    selector:
      matchLabels:
        app.kubernetes.io/name: rollcall
        app.kubernetes.io/component: server
    port: mqtt
    probe:
      mqtt: {}
    overload:
      answerTime: 500ms
      window: 1s
      recovery: 5s
      observers: 3
    failover:
      mode: Automatic
      clientsPerSecond: 500
