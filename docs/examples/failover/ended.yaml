# A Failover that has ended. It is for reading: don't apply it.
#
# One of three pods of the Service web was stopped with SIGSTOP. The Service has the label rollcall.dev/mode=Automatic.
# The controller and the severer wrote this Failover in a simulation (test/sim/services) with the default
# values. Only its metadata is shortened.
#
# status.severed shows that the severer has handed 25 requests to the pod in status.handover.
apiVersion: rollcall.dev/v1alpha1
kind: Failover
metadata:
  name: web-0-npwnq
  namespace: shop
spec:
  clients: 25
  detectedAt: "2023-11-14T22:14:22.320000Z"
  evidence: Its kernel says that the server accepts, reads and sends nothing
  incarnation: web-0
  mode: Automatic
  presence: web.derived
  reason: Overloaded
  server: web-0
  targets:
  - server: web-1
    weight: 13
  - server: web-2
    weight: 12
status:
  cause:
    message: The pod is stopped, by a signal such as SIGSTOP or by a debugger.
    reason: Idle
  completedAt: "2023-11-14T22:14:29.840000Z"
  conditions:
  - lastTransitionTime: "2023-11-14T22:14:29Z"
    message: 'The server has no connections left. It had 26. The requests of 25 were
      handed over, and answered by another pod. None was reset. Requests handed over
      to other pods: 25.'
    reason: Moved
    status: "False"
    type: Processing
  - lastTransitionTime: "2023-11-14T22:14:29Z"
    message: 'The server has no connections left. It had 26. The requests of 25 were
      handed over, and answered by another pod. None was reset. Requests handed over
      to other pods: 25.'
    reason: Moved
    status: "True"
    type: Succeeded
  - lastTransitionTime: "2023-11-14T22:14:24Z"
    message: The controller no longer asks for it.
    reason: SeveringEnded
    status: "False"
    type: Severing
  decidedAt: "2023-11-14T22:14:23.830000Z"
  detectedAt: "2023-11-14T22:14:22.320000Z"
  firstMovedAt: "2023-11-14T22:14:24.120000Z"
  handover:
    receiver: web-1
    receiverUID: web-1
  impact:
    after:
      failed: 0
      requests: 472
      wait: 0s
      waiting: 0
    before:
      failed: 0
      requests: 526
      wait: 0s
      waiting: 25
    startedAt: "2023-11-14T22:14:23Z"
  lost: 0
  moved: 26
  movedBy:
    directive: 0
    ownTimeout: 1
    severed: 25
  pending: 0
  receivers: 2
  severed:
    connections: 25
    firstAt: "2023-11-14T22:14:24.095000Z"
    handedOver: 25
    lastAt: "2023-11-14T22:14:24.095000Z"
    node: node-0
    port: 8080
    remaining: 0
