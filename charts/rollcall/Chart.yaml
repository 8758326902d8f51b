apiVersion: v2
name: rollcall
description: Moves the clients of a server that hangs to healthy servers
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.30.0-0"
home: https://github.com/rollcall-dev/rollcall
sources:
  - https://github.com/rollcall-dev/rollcall
keywords: [liveness, heartbeat, failover, mqtt]
