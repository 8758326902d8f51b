---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
  name: failovers.rollcall.dev
spec:
  group: rollcall.dev
  names:
    categories:
    - rollcall
    kind: Failover
    listKind: FailoverList
    plural: failovers
    shortNames:
    - fo
    singular: failover
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.server
      name: From
      type: string
    - jsonPath: .spec.reason
      name: Reason
      type: string
    - jsonPath: .status.receivers
      name: To
      type: integer
    - jsonPath: .status.moved
      name: Moved
      type: integer
    - jsonPath: .status.pending
      name: Pending
      type: integer
    - jsonPath: .status.lost
      name: Lost
      type: integer
    - jsonPath: .status.severed.connections
      name: Severed
      priority: 1
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Processing")].reason
      name: State
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.cause.reason
      name: Cause
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          Failover moves clients off one server or node, and records the reason, progress and result. To drain
          a server, create one.
        properties:
          apiVersion:
            description: |-
              APIVersion defines the versioned schema of this representation of an object.
              Servers should convert recognized schemas to the latest internal value, and
              may reject unrecognized values.
              More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#resources
            type: string
          kind:
            description: |-
              Kind is a string value representing the REST resource this object represents.
              Servers may infer this from the endpoint the client submits requests to.
              Cannot be updated.
              In CamelCase.
              More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds
            type: string
          metadata:
            type: object
          spec:
            description: FailoverSpec says which clients to move, and where to. It
              can't be changed.
            properties:
              clients:
                description: How many clients the server had when it was last healthy.
                format: int32
                minimum: 0
                type: integer
              count:
                description: 'How many clients to move at most. Absent: all.'
                format: int32
                minimum: 1
                type: integer
              detectedAt:
                description: When the first evidence of the fault was seen.
                format: date-time
                type: string
              evidence:
                description: Describes the server's state at the time of the decision.
                maxLength: 1024
                type: string
              incarnation:
                description: |-
                  The ID of the server process to move clients from. Absent: the process running when the controller
                  first sees the Failover.
                maxLength: 253
                type: string
              keep:
                description: |-
                  How many connections the pod keeps. Rollcall closes the others, and the pod stays in its Services. Not for
                  heartbeat servers.
                format: int32
                minimum: 1
                type: integer
              mode:
                description: |-
                  With Automatic, Rollcall moves the clients. With Advise, it only records what it would do. Rollcall sets this
                  field in each Failover that it creates. Absent: the Presence's mode decides, but a Failover with the reason Drain
                  always moves clients.
                enum:
                - Automatic
                - Advise
                type: string
              presence:
                description: The Presence that watches the pod or node. It is in the
                  Failover's namespace.
                maxLength: 63
                type: string
                x-kubernetes-validations:
                - message: spec.presence must be the name of a servers Presence in
                    this namespace
                  rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
              reason:
                default: Drain
                description: |-
                  Why the clients move. The pod is Overloaded (which includes a hang), Dead, Slow, or Stuck (one of its processes
                  hangs). With Surplus, a busy pod gives up part of its load. With Returned, a new or recovered pod gets its share.
                  With Rebalance, the pod has long had more clients than the others. With Drain, a user has asked for the move.
                enum:
                - Overloaded
                - Dead
                - Returned
                - Rebalance
                - Drain
                - Stuck
                - Slow
                - Surplus
                type: string
              scope:
                description: |-
                  With Pod, the Failover moves one pod's clients. With Node, it moves the clients of all pods on a failed node.
                  Absent: Pod.
                enum:
                - Pod
                - Node
                type: string
              server:
                description: |-
                  Rollcall moves the clients of this pod. The pod is in the Failover's namespace. If spec.scope is Node, this
                  field names the node.
                maxLength: 253
                type: string
                x-kubernetes-validations:
                - message: spec.server must be the name of a pod in this namespace,
                    such as server-2
                  rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
              takenOver:
                description: |-
                  How many clients had moved from spec.incarnation to other servers before this Failover. status.moved
                  excludes them.
                format: int32
                minimum: 0
                type: integer
              targets:
                description: 'The servers that receive the clients. Empty: the controller
                  chooses them.'
                items:
                  description: FailoverTarget is a server that receives clients.
                  properties:
                    server:
                      description: A pod that receives clients, in the same namespace.
                      maxLength: 253
                      type: string
                      x-kubernetes-validations:
                      - message: targets.server must be the name of a pod in this
                          namespace, such as server-1
                        rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                    weight:
                      description: 'The pod''s share of the clients, relative to the
                        other weights. 0: no clients.'
                      format: int32
                      maximum: 1000000
                      minimum: 0
                      type: integer
                  required:
                  - server
                  - weight
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - server
                x-kubernetes-list-type: map
            required:
            - presence
            - server
            type: object
            x-kubernetes-validations:
            - fieldPath: .targets
              message: 'spec.targets must not contain spec.server, whose clients are
                moved away: remove it from the targets'
              rule: '!has(self.targets) || self.targets.all(t, t.server != self.server)'
            - fieldPath: .targets
              message: 'spec.targets needs a server with a weight above 0: add one,
                or leave out spec.targets so that the controller chooses'
              rule: '!has(self.targets) || self.targets.size() == 0 || self.targets.exists(t,
                t.weight > 0)'
            - fieldPath: .keep
              message: 'spec.keep needs spec.count: set how many connections may be
                closed at most'
              rule: '!has(self.keep) || has(self.count)'
            - fieldPath: .scope
              message: 'spec.scope Node is for nodes that have failed: to empty a
                node that works, run kubectl drain'
              rule: '!has(self.scope) || self.scope != ''Node'' || has(self.reason)
                && self.reason in [''Dead'', ''Overloaded'']'
            - fieldPath: .reason
              message: 'spec.reason Stuck needs spec.count, and no spec.keep: to move
                all clients of a pod, leave out spec.reason'
              rule: '!has(self.reason) || self.reason != ''Stuck'' || has(self.count)
                && !has(self.keep)'
            - fieldPath: .reason
              message: 'spec.reason Surplus needs spec.keep: to move all clients of
                a pod, leave out spec.reason'
              rule: '!has(self.reason) || self.reason != ''Surplus'' || has(self.keep)'
            - fieldPath: .mode
              message: 'a drain always moves clients: leave out spec.mode'
              rule: '!has(self.mode) || self.mode != ''Advise'' || has(self.reason)
                && self.reason != ''Drain'''
            - message: 'the spec of a Failover is immutable: delete the Failover,
                which cancels it, and create another one'
              rule: 'self.presence == oldSelf.presence && self.server == oldSelf.server
                && (has(self.scope) ? has(oldSelf.scope) && self.scope == oldSelf.scope
                : !has(oldSelf.scope)) && (has(self.incarnation) ? has(oldSelf.incarnation)
                && self.incarnation == oldSelf.incarnation : !has(oldSelf.incarnation))
                && (has(self.reason) ? has(oldSelf.reason) && self.reason == oldSelf.reason
                : !has(oldSelf.reason)) && (has(self.evidence) ? has(oldSelf.evidence)
                && self.evidence == oldSelf.evidence : !has(oldSelf.evidence)) &&
                (has(self.clients) ? has(oldSelf.clients) && self.clients == oldSelf.clients
                : !has(oldSelf.clients)) && (has(self.count) ? has(oldSelf.count)
                && self.count == oldSelf.count : !has(oldSelf.count)) && (has(self.keep)
                ? has(oldSelf.keep) && self.keep == oldSelf.keep : !has(oldSelf.keep))
                && (has(self.takenOver) ? has(oldSelf.takenOver) && self.takenOver
                == oldSelf.takenOver : !has(oldSelf.takenOver)) && (has(self.targets)
                ? has(oldSelf.targets) && self.targets == oldSelf.targets : !has(oldSelf.targets))
                && (has(self.detectedAt) ? has(oldSelf.detectedAt) && self.detectedAt
                == oldSelf.detectedAt : !has(oldSelf.detectedAt)) && (has(self.mode)
                ? has(oldSelf.mode) && self.mode == oldSelf.mode : !has(oldSelf.mode))'
          status:
            description: FailoverStatus shows the progress and result of the move.
            properties:
              cause:
                description: Why the pod hangs. Only if spec.reason is Overloaded
                  or Stuck.
                properties:
                  callee:
                    description: 'With WaitsForPeer: the troubled pod that this pod
                      calls, if Rollcall watches it.'
                    properties:
                      namespace:
                        description: The namespace of the callee.
                        maxLength: 63
                        type: string
                      pod:
                        description: The name of the callee. Absent if it is in another
                          namespace, which the readers of this status may not view.
                        maxLength: 253
                        type: string
                      presence:
                        description: The Presence that watches the callee.
                        maxLength: 253
                        type: string
                      service:
                        description: A Service of the callee. Absent if it has none.
                        maxLength: 63
                        type: string
                    required:
                    - namespace
                    - presence
                    type: object
                  dependency:
                    description: 'With WaitsForPeer: what the pod waits for, such
                      as postgres.shop:5432. Absent if callee is set.'
                    maxLength: 512
                    type: string
                  message:
                    description: 'One sentence, such as: The pod waits for postgres.shop:5432.'
                    maxLength: 512
                    type: string
                  reason:
                    description: |-
                      Why the pod hangs: BurnsCPU, Throttled, MemoryLimit, Idle, WaitsForPeer or Unknown. Later releases may add
                      values.
                    maxLength: 64
                    type: string
                required:
                - message
                - reason
                type: object
              completedAt:
                description: When the condition Processing became False.
                format: date-time
                type: string
              conditions:
                description: The conditions Processing, Succeeded and Severing.
                items:
                  description: Condition contains details for one aspect of the current
                    state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: |-
                        lastTransitionTime is the last time the condition transitioned from one status to another.
                        This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: |-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: |-
                        observedGeneration represents the .metadata.generation that the condition was set based upon.
                        For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date
                        with respect to the current state of the instance.
                      format: int64
                      minimum: 0
                      type: integer
                    reason:
                      description: |-
                        reason contains a programmatic identifier indicating the reason for the condition's last transition.
                        Producers of specific condition types may define expected values and meanings for this field,
                        and whether the values are considered a guaranteed API.
                        The value should be a CamelCase string.
                        This field may not be empty.
                      maxLength: 1024
                      minLength: 1
                      pattern: ^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      maxLength: 316
                      pattern: ^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])$
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              decidedAt:
                description: When the controller first acted on this Failover.
                format: date-time
                type: string
              detectedAt:
                description: When the first evidence of the fault was seen.
                format: date-time
                type: string
              firstMovedAt:
                description: When the first client was known to have moved.
                format: date-time
                type: string
              handover:
                description: Which pod gets the unread requests, or why none does.
                  Only with failover.handover.
                properties:
                  message:
                    description: 'Why no request is handed over. Absent: the controller
                      allows it.'
                    maxLength: 1024
                    type: string
                  receiver:
                    description: The pod that gets the requests.
                    maxLength: 253
                    type: string
                  receiverFailed:
                    description: True if the receiver has stalled or ended. That ends
                      all handovers of the Presence until its pods recover.
                    type: boolean
                  receiverRestarts:
                    description: How often the receiver's containers had restarted
                      when it was chosen.
                    format: int32
                    minimum: 0
                    type: integer
                  receiverUID:
                    description: The receiver's UID.
                    type: string
                type: object
              impact:
                description: |-
                  What the clients of all pods of the Presence got before and after the move. Absent for nodes, heartbeat servers
                  and Advise, for the pods of a failed node, and without a severer.
                properties:
                  after:
                    description: 'About 20 s later. Absent until then. If the move
                      is undone: at that moment, and only for the other pods.'
                    properties:
                      failed:
                        description: How many of them got no good answer. They were
                          abandoned or dropped, or got a 4xx or a 5xx.
                        format: int32
                        minimum: 0
                        type: integer
                      requests:
                        description: How many requests have ended in the last 10 s.
                        format: int32
                        minimum: 0
                        type: integer
                      wait:
                        description: How long a typical client has waited for its
                          answer.
                        type: string
                      waiting:
                        description: How many clients have waited for a second or
                          more, and still wait.
                        format: int32
                        minimum: 0
                        type: integer
                    required:
                    - failed
                    - requests
                    - wait
                    - waiting
                    type: object
                  before:
                    description: At that time.
                    properties:
                      failed:
                        description: How many of them got no good answer. They were
                          abandoned or dropped, or got a 4xx or a 5xx.
                        format: int32
                        minimum: 0
                        type: integer
                      requests:
                        description: How many requests have ended in the last 10 s.
                        format: int32
                        minimum: 0
                        type: integer
                      wait:
                        description: How long a typical client has waited for its
                          answer.
                        type: string
                      waiting:
                        description: How many clients have waited for a second or
                          more, and still wait.
                        format: int32
                        minimum: 0
                        type: integer
                    required:
                    - failed
                    - requests
                    - wait
                    - waiting
                    type: object
                  startedAt:
                    description: When the move began. A Failover can wait before that.
                    format: date-time
                    type: string
                  troubleFollowed:
                    description: True if the move was a test, and the trouble has
                      followed the clients to their next pod. The pod wasn't the cause
                      then.
                    type: boolean
                required:
                - before
                - startedAt
                type: object
              lost:
                description: |-
                  How many MQTT clients of a heartbeat server went Offline instead of moving. Always 0 for other pods, and if
                  spec.count is set.
                format: int32
                minimum: 0
                type: integer
              moved:
                description: |-
                  How many clients have left the pod. For a heartbeat server, only the clients that have reached another one count.
                  For a node, this is the number of connections that Rollcall has closed.
                format: int32
                minimum: 0
                type: integer
              movedBy:
                description: The moved clients, counted by why they left.
                properties:
                  directive:
                    description: Clients that the server told to leave.
                    format: int32
                    minimum: 0
                    type: integer
                  ownTimeout:
                    description: Clients that left on their own, because answers were
                      late or the connection broke.
                    format: int32
                    minimum: 0
                    type: integer
                  severed:
                    description: Clients whose connections the severer closed.
                    format: int32
                    minimum: 0
                    type: integer
                type: object
              node:
                description: 'Only if spec.scope is Node: the endpoints and connections
                  of the node''s pods.'
                properties:
                  endpointsRemoved:
                    description: How many endpoints of these pods Rollcall has removed
                      from Services.
                    format: int32
                    minimum: 0
                    type: integer
                  pods:
                    description: The number of the node's pods whose clients Rollcall
                      moves.
                    format: int32
                    minimum: 0
                    type: integer
                  returnedAt:
                    description: |-
                      When the node recovered or was deleted, or the Failover was cancelled. Until then, its pods stay out
                      of their Services.
                    format: date-time
                    type: string
                  severed:
                    description: What the severers have closed on each node. Lists
                      the 100 nodes with the most connections.
                    items:
                      description: NodeSevered is what the severer on one node has
                        closed.
                      properties:
                        connections:
                          description: How many TCP connections of clients on this
                            node the severer has closed.
                          format: int32
                          minimum: 0
                          type: integer
                        flows:
                          description: |-
                            How many other conntrack entries the severer has removed: UDP, clients outside the node, and
                            connections that their clients had given up.
                          format: int32
                          minimum: 0
                          type: integer
                        node:
                          description: The severer's node.
                          maxLength: 253
                          type: string
                      required:
                      - node
                      type: object
                    maxItems: 100
                    type: array
                    x-kubernetes-list-map-keys:
                    - node
                    x-kubernetes-list-type: map
                  sweep:
                    description: 'What the severers on the other nodes should do.
                      Absent: nothing.'
                    properties:
                      addresses:
                        description: 'The pods'' IP addresses. For pods with hostNetwork:
                          address:port.'
                        items:
                          maxLength: 64
                          type: string
                        maxItems: 4096
                        type: array
                        x-kubernetes-list-type: atomic
                      batched:
                        description: |-
                          True if many nodes have failed. One renewal then serves all batched orders, and a severer only reports
                          on this node if it has found something.
                        type: boolean
                      except:
                        description: |-
                          The cluster IPs of Services that still route to these pods. Connections through them
                          stay open.
                        items:
                          maxLength: 64
                          type: string
                        maxItems: 4096
                        type: array
                        x-kubernetes-list-type: atomic
                      frozen:
                        description: True if the node's kernel still answers, so only
                          data counts as a sign of life.
                        type: boolean
                      renewedAt:
                        description: When the controller last renewed this order.
                        format: date-time
                        type: string
                      renewsBatch:
                        description: |-
                          If set, this renewal also renews all other batched orders. Severers confirm them together, with this
                          number. It increases when orders are added.
                        format: int64
                        minimum: 0
                        type: integer
                      round:
                        description: |-
                          Increases when the order begins or covers more addresses. Severers report the last round that they
                          completed.
                        format: int32
                        minimum: 1
                        type: integer
                      services:
                        description: |-
                          The cluster IPs of the other Services of these pods. A severer reports if it can't tell where the
                          connections to them lead.
                        items:
                          maxLength: 64
                          type: string
                        maxItems: 4096
                        type: array
                        x-kubernetes-list-type: atomic
                      silentFor:
                        description: |-
                          How long a pod must have been silent. If the pod sent anything on any connection in this time, all
                          its connections stay open.
                        type: string
                      sparesDelivered:
                        description: A part of addresses. A connection to these pods
                          stays open if the pod has received a request, and not answered
                          it.
                        items:
                          maxLength: 64
                          type: string
                        maxItems: 4096
                        type: array
                        x-kubernetes-list-type: atomic
                      sparesDirect:
                        description: A part of addresses. A connection to these pods
                          stays open if its client has picked the pod by its address.
                        items:
                          maxLength: 64
                          type: string
                        maxItems: 4096
                        type: array
                        x-kubernetes-list-type: atomic
                      sparesWaiting:
                        description: A part of addresses. A connection to these pods
                          stays open if its client waits for an answer.
                        items:
                          maxLength: 64
                          type: string
                        maxItems: 4096
                        type: array
                        x-kubernetes-list-type: atomic
                    required:
                    - addresses
                    - renewedAt
                    - round
                    - silentFor
                    type: object
                type: object
              observedGeneration:
                description: The generation of the spec that this status belongs to.
                format: int64
                type: integer
              pending:
                description: How many clients are still expected to move.
                format: int32
                minimum: 0
                type: integer
              receivers:
                description: How many pods receive the moved clients.
                format: int32
                minimum: 0
                type: integer
              sever:
                description: 'The order for the severer, which closes connections
                  on the server''s node. Absent: nothing.'
                properties:
                  after:
                    description: |-
                      How long the server's sockets must show no progress before the severer closes a batch. Absent: the
                      severer doesn't check.
                    type: string
                  clientsPerSecond:
                    description: |-
                      Connections to close per second after sever.firstWave. 0: the severer watches the connections, and
                      closes only those that sever.gentlePerSecond allows.
                    format: int32
                    minimum: 0
                    type: integer
                  divert:
                    description: 'How the pod is taken out of service, as in the Presence.
                      Absent: Label.'
                    enum:
                    - EndpointSlice
                    - Label
                    - ReadinessGate
                    - None
                    type: string
                  drain:
                    description: 'How fast the severer drains HTTP connections. Absent:
                      it drains none.'
                    properties:
                      connectionsPerSecond:
                        description: Connections to drain per second.
                        format: int32
                        minimum: 0
                        type: integer
                      toAnyPod:
                        description: |-
                          True if the pod answers. It then gets the last request of each HTTP/1.x connection itself. Absent: if it
                          answers no client, the receiver of sever.handover gets these requests.
                        type: boolean
                    required:
                    - connectionsPerSecond
                    type: object
                  firstWave:
                    description: How many connections may be closed in the first batch.
                    format: int32
                    minimum: 0
                    type: integer
                  gentlePerSecond:
                    description: |-
                      Connections to close per second although the server makes progress. Only those of a hung process
                      qualify. Absent: they stay open.
                    format: int32
                    minimum: 0
                    type: integer
                  handover:
                    description: 'Which pod gets the unread HTTP requests, and how
                      fast. Absent: none does.'
                    properties:
                      inService:
                        description: |-
                          True while the pod stays in its Services, because a request may have blocked it, or a caller has picked it by its
                          address. The severer then closes no connection, and only hands the other requests over.
                        type: boolean
                      receiverUID:
                        description: The UID of the only pod that may get them.
                        type: string
                      requestsPerSecond:
                        description: Requests to hand over per second.
                        format: int32
                        minimum: 0
                        type: integer
                      toLastPod:
                        description: True if the receiver may be the last ready pod
                          of a Service.
                        type: boolean
                    required:
                    - receiverUID
                    - requestsPerSecond
                    type: object
                  installation:
                    description: The namespace of the severer's Rollcall installation.
                    maxLength: 63
                    type: string
                  interchangeable:
                    description: 'True if any pod can serve any caller: see servers.interchangeable
                      of the Presence.'
                    type: boolean
                  node:
                    description: The node that the pod runs on.
                    maxLength: 253
                    type: string
                  otherPorts:
                    description: The other ports that Services route to.
                    items:
                      format: int32
                      type: integer
                    maxItems: 128
                    type: array
                    x-kubernetes-list-type: atomic
                  podUID:
                    description: The pod's UID.
                    type: string
                  port:
                    anyOf:
                    - type: integer
                    - type: string
                    description: The port that clients connect to.
                    x-kubernetes-int-or-string: true
                  renewedAt:
                    description: When the controller last renewed this order. It is
                      valid for 5 s.
                    format: date-time
                    type: string
                  routedServices:
                    description: 'The Services that an ingress or a gateway balances:
                      see status.routedServices of the Presence.'
                    items:
                      type: string
                    maxItems: 128
                    type: array
                    x-kubernetes-list-type: atomic
                  runningRequestsAfter:
                    description: 'The same for a request that the server has read.
                      Absent: 60s for a GET or a HEAD. The others stay open.'
                    type: string
                  sessions:
                    description: 'When and how fast the severer closes sessions (failover.moveSessions).
                      Absent: they count as other connections.'
                    properties:
                      after:
                        description: 'How long the severer must see that most sessions
                          are served late. Absent: they close at once.'
                        type: string
                      hasStalled:
                        description: True if the pod has answered nothing for that
                          long. The sessions then close unless its sockets show progress.
                        type: boolean
                      perSecond:
                        description: Sessions to close per second.
                        format: int32
                        minimum: 0
                        type: integer
                      sampleSize:
                        description: If set, the severer closes only this many sessions.
                          They show whether the other pods answer sooner.
                        format: int32
                        minimum: 0
                        type: integer
                    required:
                    - perSecond
                    type: object
                  stuckAfter:
                    description: |-
                      How long connections must wait for a hung process before the severer closes them, although other
                      processes of the pod work. Absent: they stay open.
                    type: string
                required:
                - clientsPerSecond
                - installation
                - node
                - podUID
                - port
                - renewedAt
                type: object
              severed:
                description: What the severer has done. Only the severer writes it.
                properties:
                  connections:
                    description: How many connections the severer has closed.
                    format: int32
                    minimum: 0
                    type: integer
                  drained:
                    description: 'How many of the closed connections were drained
                      instead: their clients were told to send the next requests elsewhere.'
                    format: int32
                    minimum: 0
                    type: integer
                  firstAt:
                    description: When the severer closed the first connection.
                    format: date-time
                    type: string
                  handedOver:
                    description: How many of them had a request that went to another
                      pod (failover.handover).
                    format: int32
                    minimum: 0
                    type: integer
                  handoverProblem:
                    description: The last error that kept the severer from handing
                      requests over.
                    maxLength: 256
                    type: string
                  lastAt:
                    description: When the severer closed the latest connection.
                    format: date-time
                    type: string
                  node:
                    description: The severer's node.
                    maxLength: 253
                    type: string
                  notHandedOver:
                    description: How many were reset with unread data, because a handover
                      wasn't proven safe.
                    format: int32
                    minimum: 0
                    type: integer
                  port:
                    description: The port on which connections were closed.
                    format: int32
                    minimum: 0
                    type: integer
                  remaining:
                    description: How many client connections were left at the severer's
                      last check.
                    format: int32
                    minimum: 0
                    type: integer
                  sessions:
                    description: How many of them were closed as sessions (failover.moveSessions).
                    format: int32
                    minimum: 0
                    type: integer
                  unanswered:
                    description: How many requests that went to another pod got no
                      complete answer. Their clients got a reset, or had left.
                    format: int32
                    minimum: 0
                    type: integer
                required:
                - connections
                - node
                type: object
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
