---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
  name: presences.rollcall.dev
spec:
  group: rollcall.dev
  names:
    categories:
    - rollcall
    kind: Presence
    listKind: PresenceList
    plural: presences
    shortNames:
    - prs
    singular: presence
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.mode
      name: Mode
      type: string
    - jsonPath: .status.counts.members
      name: Members
      type: integer
    - jsonPath: .status.counts.alive
      name: Alive
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Healthy")].status
      name: Healthy
      type: string
    - jsonPath: .status.reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.subject
      name: Subject
      priority: 1
      type: string
    - jsonPath: .status.counts.suspect
      name: Suspect
      priority: 1
      type: integer
    - jsonPath: .status.counts.overloaded
      name: Overloaded
      priority: 1
      type: integer
    - jsonPath: .status.counts.dead
      name: Dead
      priority: 1
      type: integer
    - jsonPath: .status.counts.connections
      name: Connections
      priority: 1
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      priority: 1
      type: string
    - jsonPath: .status.protection.hang
      name: Hang
      priority: 1
      type: string
    - jsonPath: .status.protection.rollout
      name: Rollout
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          Presence is a group of nodes, servers or clients that Rollcall watches. It sets how they
          are observed and what Rollcall does about failures.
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
            description: PresenceSpec selects the members. Set exactly one of spec.nodes,
              spec.servers and spec.clients.
            properties:
              clients:
                description: |-
                  Lets clients connect to the heartbeat servers, with the MQTT user name NAMESPACE/NAME of
                  this Presence.
                properties:
                  grace:
                    default: 5s
                    description: Extra time before a silent client is Offline.
                    maxLength: 68
                    type: string
                    x-kubernetes-validations:
                    - message: clients.grace must be a duration from 0s to 1h, such
                        as 5s
                      rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                        && duration(self) >= duration('0s') && duration(self) <= duration('1h')
                  interval:
                    default: {}
                    description: Bounds of the time between two heartbeats.
                    properties:
                      max:
                        default: 10m
                        description: The longest interval. A client that asks for
                          more, or for none, gets this one.
                        type: string
                        x-kubernetes-validations:
                        - message: clients.interval.max must be whole seconds from
                            1s to 18h, such as 10m
                          rule: self.matches('^([0-9]{1,5}(h|m|s)){1,3}$') && duration(self)
                            >= duration('1s') && duration(self) <= duration('18h')
                      min:
                        default: 1s
                        description: The shortest interval. A client that asks for
                          less gets this one.
                        type: string
                        x-kubernetes-validations:
                        - message: clients.interval.min must be whole seconds from
                            1s to 18h, such as 30s
                          rule: self.matches('^([0-9]{1,5}(h|m|s)){1,3}$') && duration(self)
                            >= duration('1s') && duration(self) <= duration('18h')
                      overrides:
                        description: Other bounds for clients that report their network
                          or region. The first match applies.
                        items:
                          description: IntervalOverride limits the interval of clients
                            on one kind of network, in one region, or both.
                          properties:
                            max:
                              description: 'The longest interval for matching clients.
                                Absent: clients.interval.max.'
                              maxLength: 18
                              type: string
                              x-kubernetes-validations:
                              - message: clients.interval.overrides[].max must be
                                  whole seconds from 1s to 18h, such as 4m30s
                                rule: self.matches('^([0-9]{1,5}(h|m|s)){1,3}$') &&
                                  duration(self) >= duration('1s') && duration(self)
                                  <= duration('18h')
                            min:
                              description: 'The shortest interval for matching clients.
                                Absent: clients.interval.min.'
                              maxLength: 18
                              type: string
                              x-kubernetes-validations:
                              - message: clients.interval.overrides[].min must be
                                  whole seconds from 1s to 18h, such as 30s
                                rule: self.matches('^([0-9]{1,5}(h|m|s)){1,3}$') &&
                                  duration(self) >= duration('1s') && duration(self)
                                  <= duration('18h')
                            network:
                              description: 'The kind of network: cell, wifi, wired
                                or another word. Absent: any.'
                              maxLength: 32
                              minLength: 1
                              pattern: ^[A-Za-z0-9._-]+$
                              type: string
                            region:
                              description: 'The region, such as cn. Absent: any. Put
                                "no" in quotes: YAML reads it as false otherwise.'
                              maxLength: 32
                              minLength: 1
                              pattern: ^[A-Za-z0-9._-]+$
                              type: string
                          type: object
                          x-kubernetes-validations:
                          - message: 'an override needs a network, a region or both:
                              to set the interval of all clients, use clients.interval.min
                              and max'
                            rule: has(self.network) || has(self.region)
                          - message: an override needs a min, a max or both
                            rule: has(self.min) || has(self.max)
                        maxItems: 32
                        type: array
                        x-kubernetes-list-type: atomic
                    type: object
                    x-kubernetes-validations:
                    - message: 'clients.interval.min must not exceed clients.interval.max:
                        lower the one or raise the other'
                      rule: '!has(self.min) || !has(self.max) || [self.min, self.max].exists(d,
                        !d.matches(''^([0-9]{1,5}(h|m|s)){1,3}$'')) || duration(self.min)
                        <= duration(self.max)'
                    - message: 'clients.interval.overrides: the min of an override
                        must not exceed its max. If you leave one out, clients.interval
                        sets it'
                      rule: '!has(self.overrides) || !has(self.min) || !has(self.max)
                        || [self.min, self.max].exists(d, !d.matches(''^([0-9]{1,5}(h|m|s)){1,3}$''))
                        || self.overrides.all(o, has(o.min) && !o.min.matches(''^([0-9]{1,5}(h|m|s)){1,3}$'')
                        || has(o.max) && !o.max.matches(''^([0-9]{1,5}(h|m|s)){1,3}$'')
                        || duration(has(o.min) ? o.min : self.min) <= duration(has(o.max)
                        ? o.max : self.max))'
                  missesUntilLate:
                    default: 1
                    description: How many intervals may pass without a heartbeat before
                      the client is Late.
                    format: int32
                    maximum: 100
                    minimum: 1
                    type: integer
                  missesUntilOffline:
                    default: 1
                    description: |-
                      A client is Offline after missesUntilOffline x 1.5 intervals without a heartbeat, plus
                      clients.grace.
                    format: int32
                    maximum: 100
                    minimum: 1
                    type: integer
                  onDisconnect:
                    description: |-
                      What an MQTT DISCONNECT means. EndLease: the client is Offline at once. KeepLease: the client sleeps,
                      and is Offline only if its next heartbeat doesn't come in time. Absent: EndLease.
                    enum:
                    - EndLease
                    - KeepLease
                    type: string
                  retention:
                    default: 24h
                    description: How long to keep the record of an offline client.
                    maxLength: 68
                    type: string
                    x-kubernetes-validations:
                    - message: clients.retention must be a duration from 1m to 720h,
                        such as 24h
                      rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                        && duration(self) >= duration('1m') && duration(self) <= duration('720h')
                  signedBeats:
                    description: 'Counts only signed heartbeats. Needs MQTT 5. Absent:
                      every packet is a heartbeat.'
                    properties:
                      maxSkew:
                        default: 30s
                        description: How much the client's clock may differ from the
                          server's, including the network delay.
                        maxLength: 68
                        type: string
                        x-kubernetes-validations:
                        - message: clients.signedBeats.maxSkew must be a duration
                            from 1s to 10m, such as 30s
                          rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                            && duration(self) >= duration('1s') && duration(self)
                            <= duration('10m')
                    type: object
                type: object
              nodes:
                description: Watches the cluster's nodes. Works only in the installation's
                  namespace.
                properties:
                  failover:
                    description: What to do for the clients of pods on a dead, frozen
                      or cut-off node.
                    properties:
                      mode:
                        description: |-
                          Automatic removes all pods of the node from their Services, and closes their clients' connections.
                          Advise records what it would do. Off does neither. Pods whose own Presence is in mode Automatic
                          always fail over. Absent: Advise, or Off if nodes.onDead.mode is Off.
                        enum:
                        - Automatic
                        - Advise
                        - "Off"
                        - false
                        x-kubernetes-preserve-unknown-fields: true
                      severAfter:
                        description: |-
                          How long the node must be silent before all connections are closed, also those with a running request. If a
                          pod's Presence sets a longer servers.failover.sever.after, that time applies. Absent: 12s. If a pod has
                          a Presence in mode Automatic, its idle connections close after 4s, or 8s on a frozen node. If the node is
                          only cut off or frozen, requests get the deadlines of servers.failover.sever.
                        maxLength: 68
                        type: string
                        x-kubernetes-validations:
                        - message: nodes.failover.severAfter must be a duration from
                            0s to 5m, such as 4s
                          rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                            && duration(self) <= duration('5m')
                    type: object
                  onDead:
                    default: {}
                    description: What to do about dead nodes.
                    properties:
                      after:
                        default: 5m
                        description: |-
                          How long a node must be Dead without a break before Rollcall taints it in mode Taint. The default
                          outlasts a network switch's reboot.
                        maxLength: 68
                        type: string
                        x-kubernetes-validations:
                        - message: nodes.onDead.after must be a duration from 0s to
                            24h, such as 5m
                          rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                            && duration(self) >= duration('0s') && duration(self)
                            <= duration('24h')
                      mode:
                        default: Advise
                        description: |-
                          Taint taints dead nodes, so that Kubernetes recreates their pods elsewhere. Advise
                          reports them in the status. Off only counts them.
                        enum:
                        - Taint
                        - Advise
                        - "Off"
                        - false
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                  selector:
                    default: {}
                    description: Selects nodes by label. Empty selects all.
                    properties:
                      matchExpressions:
                        description: matchExpressions is a list of label selector
                          requirements. The requirements are ANDed.
                        items:
                          description: |-
                            A label selector requirement is a selector that contains values, a key, and an operator that
                            relates the key and values.
                          properties:
                            key:
                              description: key is the label key that the selector
                                applies to.
                              type: string
                            operator:
                              description: |-
                                operator represents a key's relationship to a set of values.
                                Valid operators are In, NotIn, Exists and DoesNotExist.
                              type: string
                            values:
                              description: |-
                                values is an array of string values. If the operator is In or NotIn,
                                the values array must be non-empty. If the operator is Exists or DoesNotExist,
                                the values array must be empty. This array is replaced during a strategic
                                merge patch.
                              items:
                                type: string
                              type: array
                              x-kubernetes-list-type: atomic
                          required:
                          - key
                          - operator
                          type: object
                        type: array
                        x-kubernetes-list-type: atomic
                      matchLabels:
                        additionalProperties:
                          type: string
                        description: |-
                          matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels
                          map is equivalent to an element of matchExpressions, whose key field is "key", the
                          operator is "In", and the values array contains only "value". The requirements are ANDed.
                        type: object
                    type: object
                    x-kubernetes-map-type: atomic
                    x-kubernetes-validations:
                    - message: 'nodes.selector.matchExpressions: the operator must
                        be In or NotIn with values, or Exists or DoesNotExist without'
                      rule: '!has(self.matchExpressions) || self.matchExpressions.all(e,
                        e.operator == ''In'' || e.operator == ''NotIn'' ? has(e.values)
                        && e.values.size() > 0 : (e.operator == ''Exists'' || e.operator
                        == ''DoesNotExist'') && (!has(e.values) || e.values.size()
                        == 0))'
                type: object
              servers:
                description: Watches the pods that clients are connected to.
                properties:
                  failover:
                    default: {}
                    description: What to do about a server that is overloaded or dead.
                    properties:
                      clientsPerSecond:
                        default: 500
                        description: |-
                          How many clients move per second at first. Unless you lower this or set sever.clientsPerSecond, it doesn't limit the
                          handovers and drains of a pod that has stalled or terminates.
                        format: int32
                        maximum: 100000
                        minimum: 1
                        type: integer
                      divert:
                        description: |-
                          How a failed pod is taken out of service. EndpointSlice marks its endpoints as
                          terminating. Label changes its label rollcall.dev/accepting. ReadinessGate makes it not
                          ready. None leaves it in service, so no clients are moved. Absent: Label if the Services
                          select the label, ReadinessGate if all pods have the gate, otherwise EndpointSlice.
                          Heartbeat servers: Label only.
                        enum:
                        - EndpointSlice
                        - Label
                        - ReadinessGate
                        - None
                        type: string
                      handover:
                        description: |-
                          HTTP moves the clients of HTTP/1.x and HTTP/2 without TLS instead of resetting their connections. It passes the
                          requests that a hung pod hasn't read to another pod, and drains the connections of a pod that is out of service.
                          Needs sever.mode=Paced, and agent.sever.handover=true in the chart. Absent: Off. Not for heartbeat servers.
                        enum:
                        - "Off"
                        - HTTP
                        - false
                        x-kubernetes-preserve-unknown-fields: true
                      handoverToLastPod:
                        description: |-
                          Lets the last pod that works get the requests of a hung pod, so that a Service with two pods has a handover.
                          Rollcall hands over no repeat of an HTTP/1.x request that the hung pod has read and not answered. If another request
                          blocks the last pod too, the whole Service is down. Absent: a handover needs two pods that work.
                        type: boolean
                      maxFailed:
                        anyOf:
                        - type: integer
                        - type: string
                        description: |-
                          How many servers may fail at once, as a number or a percentage. If more fail, they probably have a
                          common cause, and Rollcall moves no clients. One is always allowed. A failure counts for 10 minutes,
                          or less if its clients have moved.
                          Absent: there is no limit for an application's pods that hang or fail nearly all requests, and 15% for all others.
                        x-kubernetes-int-or-string: true
                        x-kubernetes-validations:
                        - message: failover.maxFailed must be a number from 1 to 1000,
                            or a share from 1% to 100%, such as 15%
                          rule: 'type(self) == int ? self >= 1 && self <= 1000 : self.matches(''^([1-9][0-9]?|100)%$'')'
                      maxLoad:
                        description: |-
                          How busy, in percent, the other pods may become with the clients of a pod that has failed, is slow or is unready.
                          Above it, these clients stay. Rollcall estimates the load from CPU time, queues and waits. Absent: 85, and a pod
                          that hangs leaves after a minute anyway. Not for heartbeat servers, which report their capacity.
                        format: int32
                        type: integer
                        x-kubernetes-validations:
                        - message: failover.maxLoad must be a number from 10 to 1000,
                            such as 90
                          rule: self >= 10 && self <= 1000
                      maxServers:
                        anyOf:
                        - type: integer
                        - type: string
                        description: |-
                          How many servers may be out of service at once, as a number or a percentage. One is
                          always allowed. A hung server doesn't count once its clients have moved and no other
                          server has failed for a minute.
                          Absent: there is no limit for an application's pods that hang or fail nearly all requests, and 10% for all others.
                        x-kubernetes-int-or-string: true
                        x-kubernetes-validations:
                        - message: failover.maxServers must be a number from 1 to
                            1000, or a share from 1% to 100%, such as 10%
                          rule: 'type(self) == int ? self >= 1 && self <= 1000 : self.matches(''^([1-9][0-9]?|100)%$'')'
                      minHealthy:
                        anyOf:
                        - type: integer
                        - type: string
                        description: |-
                          How many servers must be healthy, as a number or a percentage. With fewer, Rollcall
                          moves no clients. Servers that refuse the probe count as healthy.
                          Absent: 50%. If failover.maxFailed is absent too, an application's slow pods also count as healthy,
                          but only for the failover of a pod that hangs, or fails nearly all requests.
                        x-kubernetes-int-or-string: true
                        x-kubernetes-validations:
                        - message: failover.minHealthy must be a number from 1 to
                            1000, or a share from 1% to 100%, such as 50%
                          rule: 'type(self) == int ? self >= 1 && self <= 1000 : self.matches(''^([1-9][0-9]?|100)%$'')'
                      mode:
                        description: |-
                          Automatic moves the clients of a failed server. Advise records what it would do. Off
                          only reports the server's state. Absent: Advise, unless servers.service has the label rollcall.dev/mode=Automatic.
                        enum:
                        - Automatic
                        - Advise
                        - "Off"
                        - false
                        x-kubernetes-preserve-unknown-fields: true
                      moveSessions:
                        description: |-
                          Closes the sessions of a pod that hangs or lags, so that their clients reconnect to another pod. Sessions are
                          WebSockets, event streams, MQTT, NATS, and subscribers of Redis. Their deadline is 4s, unless you change sever.after.
                          Needs failover.handover. Absent: they count as other connections. Not for heartbeat servers.
                        type: boolean
                      onErrors:
                        description: |-
                          Also takes a pod out of service if it answers clearly more requests with a 5xx status than its peers do.
                          The severer sees the statuses of plain HTTP/1.x. A 4xx other than 429, and a cleartext gRPC call that ends without
                          any message, count too if most of the pod's clients get them. Absent: Rollcall only reports a pod with such
                          statuses. Not for heartbeat servers.
                        type: boolean
                      onSlowAnswers:
                        description: |-
                          Moves clients away from a pod if they wait clearly longer than those of its peers. That causes no eviction. Open
                          connections move only with failover.handover, and only failover.moveSessions resets any. Absent: Rollcall only reports
                          such a pod. Not for heartbeat servers.
                        type: boolean
                      restart:
                        description: 'Evicts a server that keeps hanging. Absent:
                          never.'
                        properties:
                          after:
                            description: |-
                              How long a server must hang before its pod is evicted. Rollcall evicts the
                              next pod only after this one is replaced. Disruption budgets apply. Needs failover.mode=Automatic,
                              and controller.evictServers=true in the chart.
                            maxLength: 68
                            type: string
                            x-kubernetes-validations:
                            - message: failover.restart.after must be a duration from
                                10s to 24h, such as 60s
                              rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                                && duration(self) >= duration('10s') && duration(self)
                                <= duration('24h')
                          maxPerHour:
                            description: 'How many pods Rollcall may evict per hour.
                              Absent: 3. Not for heartbeat servers.'
                            format: int32
                            maximum: 100
                            minimum: 1
                            type: integer
                        required:
                        - after
                        type: object
                      sever:
                        description: What to do about the open connections of a server
                          that hangs.
                        properties:
                          after:
                            description: |-
                              The deadline: how long a pod, or one of its processes, may answer no client before its connections are
                              reset. A pod also stays that long in a Service with session affinity. At most 5m. Any value other than 30s
                              also applies to sessions, and when a node dies. Absent: 30s. Heartbeat servers: 0s.
                            maxLength: 68
                            type: string
                            x-kubernetes-validations:
                            - message: failover.sever.after must be a duration from
                                0s to 5m, such as 4s
                              rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                                && duration(self) <= duration('5m')
                          clientsPerSecond:
                            description: 'The most connections to close per second,
                              if below the Failover''s rate. Absent: that rate.'
                            format: int32
                            maximum: 100000
                            minimum: 1
                            type: integer
                          mode:
                            description: |-
                              Paced closes the connections of a server that hangs. Needs agent.sever.enabled=true in
                              the chart. Off leaves them open. Absent: Paced.
                            enum:
                            - "Off"
                            - Paced
                            - false
                            x-kubernetes-preserve-unknown-fields: true
                          runningRequestsAfter:
                            description: |-
                              The deadline for requests that the server has read, if it is longer than sever.after. Such a request
                              can still run after its reset, and overwrite newer data. At most 1h. Absent: a GET or a HEAD gets 60s,
                              and all others stay open. Not for heartbeat servers.
                            maxLength: 68
                            type: string
                            x-kubernetes-validations:
                            - message: failover.sever.runningRequestsAfter must be
                                a duration from 0s to 1h, such as 60s
                              rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                                && duration(self) <= duration('1h')
                        type: object
                    type: object
                  followEndpoints:
                    description: |-
                      Moves the clients of a pod that Kubernetes has taken out of a Service, because the pod terminates, isn't ready,
                      or is no longer selected. Needs failover.mode=Automatic, and failover.handover or followEndpoints.closeAfter.
                      Absent: these clients stay. Not for heartbeat servers.
                    properties:
                      closeAfter:
                        description: |-
                          How long after the pod has left the Service the severer resets the connections that it can't drain, such as those
                          with TLS, WebSockets or a database's protocol. At most 1h. Absent: they stay open.
                        maxLength: 68
                        type: string
                        x-kubernetes-validations:
                        - message: followEndpoints.closeAfter must be a duration from
                            0s to 1h, such as 10s
                          rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                            && duration(self) <= duration('1h')
                      disabled:
                        description: Turns followEndpoints off, although the Service's
                          label turns it on.
                        type: boolean
                      ignoreOtherServices:
                        description: |-
                          Also resets the connections to the pod's own address, although another Service still has the pod, or gives it a
                          DNS name. A database's former primary usually has such a Service. Absent: these connections stay.
                        type: boolean
                    type: object
                  interchangeable:
                    description: |-
                      True if any pod can serve any caller. A caller that picks a pod by its address then moves like the clients of the
                      pod's Services. Absent: such a caller keeps its pod, which may have its sessions or its data.
                    type: boolean
                  overload:
                    default: {}
                    description: When a server that accepts connections counts as
                      overloaded.
                    properties:
                      answerTime:
                        default: 500ms
                        description: How long a healthy server may take to answer
                          a probe.
                        maxLength: 68
                        type: string
                        x-kubernetes-validations:
                        - message: overload.answerTime must be a duration from 10ms
                            to 60s, such as 500ms
                          rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                            && duration(self) >= duration('10ms') && duration(self)
                            <= duration('60s')
                      observers:
                        default: 3
                        description: How many agents probe each server, from different
                          zones if possible.
                        format: int32
                        maximum: 9
                        minimum: 1
                        type: integer
                      recovery:
                        default: 5s
                        description: How long answers must be in time before a failed
                          server is back in service.
                        maxLength: 68
                        type: string
                        x-kubernetes-validations:
                        - message: overload.recovery must be a duration from 1s to
                            1h, such as 5s
                          rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                            && duration(self) >= duration('1s') && duration(self)
                            <= duration('1h')
                      window:
                        default: 1s
                        description: How long answers must be late before the server
                          counts as slow.
                        maxLength: 68
                        type: string
                        x-kubernetes-validations:
                        - message: overload.window must be a duration from 200ms to
                            5m, such as 1s
                          rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                            && duration(self) >= duration('200ms') && duration(self)
                            <= duration('5m')
                    type: object
                  port:
                    anyOf:
                    - type: integer
                    - type: string
                    description: |-
                      The container port that clients use, by name or number. If a pod hangs, Rollcall also closes the other
                      ports that its Services route to.
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: 'servers.port must be a container port: its name (at
                        most 15 of a-z, 0-9 and -, with a letter) or its number, from
                        1 to 65535'
                      rule: 'type(self) == int ? self >= 1 && self <= 65535 : self.matches(''^[a-z0-9]([-a-z0-9]{0,13}[a-z0-9])?$'')
                        && self.matches(''[a-z]'')'
                  probe:
                    default:
                      mqtt: {}
                    description: |-
                      How agents probe the servers. Set exactly one kind of probe. You can add probe.progress to any kind
                      except probe.mqtt.
                    properties:
                      grpc:
                        description: Calls grpc.health.v1.Health/Check, which must
                          answer SERVING.
                        properties:
                          service:
                            description: 'The gRPC service to check. Empty: the whole
                              server.'
                            maxLength: 253
                            type: string
                          tls:
                            description: 'Uses TLS. Absent: plain text.'
                            properties:
                              caBundle:
                                description: |-
                                  PEM certificates of the authorities that may sign the certificate. Empty: those that the agents'
                                  image trusts. Needs tls.serverName.
                                maxLength: 65536
                                type: string
                              serverName:
                                description: |-
                                  The name that the server's certificate must be valid for. Empty: the certificate isn't
                                  checked, as in the kubelet's probes.
                                maxLength: 253
                                type: string
                                x-kubernetes-validations:
                                - message: tls.serverName must be the DNS name that
                                    the server's certificate is for
                                  rule: self == '' || self.matches('^[a-zA-Z0-9*]([-a-zA-Z0-9.]*[a-zA-Z0-9])?$')
                            type: object
                            x-kubernetes-validations:
                            - message: 'tls.caBundle needs tls.serverName, the DNS
                                name that the server''s certificate is for: without
                                it no certificate is verified'
                              rule: '!has(self.caBundle) || size(self.caBundle) ==
                                0 || has(self.serverName) && size(self.serverName)
                                > 0'
                        type: object
                      http:
                        description: Sends GET requests, each on a new connection.
                        properties:
                          codes:
                            default:
                            - 200-399
                            description: Status codes of a good answer, or ranges
                              of them. Other codes of 500 or above count as failures.
                            items:
                              maxLength: 7
                              x-kubernetes-int-or-string: true
                            maxItems: 16
                            minItems: 1
                            type: array
                            x-kubernetes-list-type: set
                            x-kubernetes-validations:
                            - message: 'probe.http.codes: put each code in quotes,
                                such as "200", because YAML reads it as a number otherwise'
                              rule: self.all(c, type(c) == string)
                            - message: probe.http.codes must be status codes or ranges
                                of them, such as 200 or 200-399
                              rule: self.all(c, type(c) != string || (size(c) == 3
                                || size(c) == 7 && c.charAt(3) == '-') && [0, 4].all(i,
                                i >= size(c) || c.charAt(i) in ['1', '2', '3', '4',
                                '5'] && [i + 1, i + 2].all(j, c.charAt(j) in ['0',
                                '1', '2', '3', '4', '5', '6', '7', '8', '9'])))
                          headers:
                            description: Additional request headers.
                            items:
                              description: HTTPHeader is one header of a request.
                              properties:
                                name:
                                  description: The header's name.
                                  maxLength: 256
                                  type: string
                                  x-kubernetes-validations:
                                  - message: probe.http.headers.name must be the name
                                      of a header, and none of Host (use probe.http.host),
                                      Connection, Content-Length and Transfer-Encoding
                                    rule: self.matches('^[-A-Za-z0-9_]+$') && !(self.lowerAscii()
                                      in ['host', 'connection', 'content-length',
                                      'transfer-encoding'])
                                value:
                                  description: The header's value. All readers of
                                    the Presence can see it.
                                  maxLength: 4096
                                  x-kubernetes-int-or-string: true
                              required:
                              - name
                              - value
                              type: object
                            maxItems: 16
                            type: array
                            x-kubernetes-list-map-keys:
                            - name
                            x-kubernetes-list-type: map
                            x-kubernetes-validations:
                            - message: 'probe.http.headers.value: put the number in
                                quotes, such as "1"'
                              rule: self.all(h, type(h.value) == string)
                            - message: probe.http.headers.value must be printable
                              rule: self.all(h, type(h.value) != string || !h.value.matches('\\pC'))
                            - message: probe.http.headers.value must have only ASCII
                                characters
                              rule: self.all(h, type(h.value) != string || size(bytes(h.value))
                                == size(h.value))
                          headersFrom:
                            description: Headers from a Secret.
                            properties:
                              secretRef:
                                description: |-
                                  A Secret in the Presence's namespace. Each key is the name of a header, such as
                                  Authorization. The agents need a Role that lets them get the Secret.
                                properties:
                                  name:
                                    description: |-
                                      The name of a Secret in the Presence's namespace. Each of its keys is a header, such as
                                      Authorization. The agents need a Role that lets them get it.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                    x-kubernetes-validations:
                                    - message: probe.http.headersFrom.secretRef.name
                                        must be the name of a Secret in the Presence's
                                        namespace
                                      rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                                required:
                                - name
                                type: object
                            required:
                            - secretRef
                            type: object
                          host:
                            description: 'The Host header. Empty: the pod''s address.'
                            maxLength: 253
                            type: string
                            x-kubernetes-validations:
                            - message: probe.http.host must be a host name, with a
                                port if need be
                              rule: self.matches('^[!-~]*$')
                          path:
                            default: /
                            description: Path and query of the request. The probe
                              uses HEAD if the server accepts only HEAD.
                            maxLength: 1024
                            type: string
                            x-kubernetes-validations:
                            - message: probe.http.path must begin with / and hold
                                no spaces, such as /healthz
                              rule: self.matches('^/[!-~]*$')
                          tls:
                            description: 'Uses HTTPS. Absent: HTTP.'
                            properties:
                              caBundle:
                                description: |-
                                  PEM certificates of the authorities that may sign the certificate. Empty: those that the agents'
                                  image trusts. Needs tls.serverName.
                                maxLength: 65536
                                type: string
                              serverName:
                                description: |-
                                  The name that the server's certificate must be valid for. Empty: the certificate isn't
                                  checked, as in the kubelet's probes.
                                maxLength: 253
                                type: string
                                x-kubernetes-validations:
                                - message: tls.serverName must be the DNS name that
                                    the server's certificate is for
                                  rule: self == '' || self.matches('^[a-zA-Z0-9*]([-a-zA-Z0-9.]*[a-zA-Z0-9])?$')
                            type: object
                            x-kubernetes-validations:
                            - message: 'tls.caBundle needs tls.serverName, the DNS
                                name that the server''s certificate is for: without
                                it no certificate is verified'
                              rule: '!has(self.caBundle) || size(self.caBundle) ==
                                0 || has(self.serverName) && size(self.serverName)
                                > 0'
                        type: object
                        x-kubernetes-validations:
                        - message: 'probe.http.headersFrom needs probe.http.tls.serverName:
                            without it the server''s certificate isn''t checked, and
                            the Secret could go to another server'
                          rule: '!has(self.headersFrom) || has(self.tls) && has(self.tls.serverName)
                            && size(self.tls.serverName) > 0'
                      interval:
                        description: |-
                          The time between two health checks of a healthy pod, by all agents together. A suspect pod gets up to
                          six a second. Absent: healthy pods get six a second, too.
                        maxLength: 68
                        type: string
                        x-kubernetes-validations:
                        - message: probe.interval must be a duration from 1s to 1m,
                            such as 5s
                          rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                            && duration(self) >= duration('1s') && duration(self)
                            <= duration('1m')
                      kernel:
                        description: Sends no requests, and relies on what the kernel
                          of the pod's node shows. Needs the severer.
                        type: object
                      mqtt:
                        description: |-
                          Keeps an MQTT session on the server and pings it. Only for Rollcall's own heartbeat
                          servers.
                        type: object
                      port:
                        anyOf:
                        - type: integer
                        - type: string
                        description: 'The container port of the health check, by name
                          or number. Absent: servers.port.'
                        x-kubernetes-int-or-string: true
                        x-kubernetes-validations:
                        - message: 'probe.port must be a container port: its name
                            (at most 15 of a-z, 0-9 and -, with a letter) or its number,
                            from 1 to 65535'
                          rule: 'type(self) == int ? self >= 1 && self <= 65535 :
                            self.matches(''^[a-z0-9]([-a-z0-9]{0,13}[a-z0-9])?$'')
                            && self.matches(''[a-z]'')'
                      progress:
                        description: |-
                          Reads the pod's own Prometheus metrics. They distinguish a hung server from a busy one. Use it
                          alone, or with probe.http, probe.grpc or probe.tcp.
                        properties:
                          done:
                            description: Counters that increase while work gets done.
                              Exclude the probes' own requests.
                            items:
                              maxLength: 512
                              type: string
                            maxItems: 8
                            minItems: 1
                            type: array
                            x-kubernetes-list-type: set
                            x-kubernetes-validations:
                            - message: probe.progress.done must be names of metrics,
                                with labels if need be, such as requests_total{path!="/health"}
                              rule: self.all(s, s.matches('^ *([a-zA-Z_:][a-zA-Z0-9_:]*
                                *([{].*[}])?|[{].+[}]) *$'))
                          headersFrom:
                            description: Headers from a Secret, such as a token. Needs
                              tls.serverName.
                            properties:
                              secretRef:
                                description: |-
                                  A Secret in the Presence's namespace. Each key is the name of a header, such as
                                  Authorization. The agents need a Role that lets them get the Secret.
                                properties:
                                  name:
                                    description: |-
                                      The name of a Secret in the Presence's namespace. Each of its keys is a header, such as
                                      Authorization. The agents need a Role that lets them get it.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                    x-kubernetes-validations:
                                    - message: probe.http.headersFrom.secretRef.name
                                        must be the name of a Secret in the Presence's
                                        namespace
                                      rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                                required:
                                - name
                                type: object
                            required:
                            - secretRef
                            type: object
                          path:
                            description: 'Path and query of the metrics. Absent: the
                              preset''s path, or /metrics.'
                            maxLength: 1024
                            type: string
                            x-kubernetes-validations:
                            - message: probe.progress.path must begin with / and hold
                                no spaces, such as /metrics
                              rule: self.matches('^/[!-~]*$')
                          port:
                            anyOf:
                            - type: integer
                            - type: string
                            description: 'The container port of the metrics, by name
                              or number. Absent: the preset''s port, or servers.port.'
                            x-kubernetes-int-or-string: true
                            x-kubernetes-validations:
                            - message: 'probe.progress.port must be a container port:
                                its name (at most 15 of a-z, 0-9 and -, with a letter)
                                or its number, from 1 to 65535'
                              rule: 'type(self) == int ? self >= 1 && self <= 65535
                                : self.matches(''^[a-z0-9]([-a-z0-9]{0,13}[a-z0-9])?$'')
                                && self.matches(''[a-z]'')'
                          preset:
                            description: |-
                              The kind of server. It sets defaults for the metrics' names, port and path. The other fields
                              override them.
                            enum:
                            - vllm
                            - sglang
                            - tgi
                            - triton
                            - nats
                            - envoy
                            - caddy
                            - etcd
                            - spring-boot
                            - postgresql
                            type: string
                          stalledAfter:
                            description: |-
                              How long the server may complete no work while requests wait. Choose more than the server ever needs
                              for one piece of work. Absent: the preset's value, or 30s.
                            maxLength: 68
                            type: string
                            x-kubernetes-validations:
                            - message: probe.progress.stalledAfter must be a duration
                                from 10s to 1h, such as 30s
                              rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                                && duration(self) >= duration('10s') && duration(self)
                                <= duration('1h')
                          tls:
                            description: 'Uses HTTPS. Absent: HTTP.'
                            properties:
                              caBundle:
                                description: |-
                                  PEM certificates of the authorities that may sign the certificate. Empty: those that the agents'
                                  image trusts. Needs tls.serverName.
                                maxLength: 65536
                                type: string
                              serverName:
                                description: |-
                                  The name that the server's certificate must be valid for. Empty: the certificate isn't
                                  checked, as in the kubelet's probes.
                                maxLength: 253
                                type: string
                                x-kubernetes-validations:
                                - message: tls.serverName must be the DNS name that
                                    the server's certificate is for
                                  rule: self == '' || self.matches('^[a-zA-Z0-9*]([-a-zA-Z0-9.]*[a-zA-Z0-9])?$')
                            type: object
                            x-kubernetes-validations:
                            - message: 'tls.caBundle needs tls.serverName, the DNS
                                name that the server''s certificate is for: without
                                it no certificate is verified'
                              rule: '!has(self.caBundle) || size(self.caBundle) ==
                                0 || has(self.serverName) && size(self.serverName)
                                > 0'
                          waiting:
                            description: |-
                              Gauges of the requests that wait or are being served, written as in PromQL, such as
                              requests_in_flight{handler!="/metrics"}. Requests count as waiting if any gauge is above 0.
                            items:
                              maxLength: 512
                              type: string
                            maxItems: 8
                            minItems: 1
                            type: array
                            x-kubernetes-list-type: set
                            x-kubernetes-validations:
                            - message: probe.progress.waiting must be names of metrics,
                                with labels if need be, such as requests_waiting{model="a"}
                              rule: self.all(s, s.matches('^ *([a-zA-Z_:][a-zA-Z0-9_:]*
                                *([{].*[}])?|[{].+[}]) *$'))
                        type: object
                        x-kubernetes-validations:
                        - message: 'probe.progress.headersFrom needs probe.progress.tls.serverName:
                            without it the server''s certificate isn''t checked, and
                            the Secret could go to another server'
                          rule: '!has(self.headersFrom) || has(self.tls) && has(self.tls.serverName)
                            && size(self.tls.serverName) > 0'
                        - message: 'probe.progress needs a preset, such as {preset:
                            vllm}, or both waiting and done'
                          rule: has(self.preset) || has(self.waiting) && has(self.done)
                        - message: 'probe.progress.waiting and probe.progress.done
                            must name different metrics: a gauge of the requests that
                            wait, and a counter of the work that is done'
                          rule: '!has(self.waiting) || !has(self.done) || self.waiting.all(w,
                            !(w in self.done))'
                      tcp:
                        description: Sends bytes, and waits for the expected answer.
                        properties:
                          expect:
                            description: |-
                              What the answer must contain, with the same escapes as tcp.send. Choose text that the server sends
                              only after a request.
                            maxLength: 1024
                            minLength: 1
                            type: string
                            x-kubernetes-validations:
                            - message: 'probe.tcp.expect: after a backslash comes
                                one of r, n, t, \ and xNN (a byte in hexadecimal),
                                such as +PONG'
                              rule: self.matches('^([^\\\\]|\\\\[rnt\\\\]|\\\\x[0-9a-fA-F]{2})*$')
                          once:
                            description: 'Has no effect: every probe uses a new connection.'
                            type: boolean
                          preset:
                            description: |-
                              The kind of database: postgresql, mysql (also MariaDB) or redis (also Valkey). Set it instead of
                              tcp.send and tcp.expect.
                            enum:
                            - postgresql
                            - mysql
                            - redis
                            type: string
                          send:
                            description: What the probe sends. \r, \n, \t, \\ and
                              \xNN stand for those bytes.
                            maxLength: 1024
                            minLength: 1
                            type: string
                            x-kubernetes-validations:
                            - message: 'probe.tcp.send: after a backslash comes one
                                of r, n, t, \ and xNN (a byte in hexadecimal), such
                                as PING\r\n'
                              rule: self.matches('^([^\\\\]|\\\\[rnt\\\\]|\\\\x[0-9a-fA-F]{2})*$')
                          tls:
                            description: 'Uses TLS. Absent: plain TCP.'
                            properties:
                              caBundle:
                                description: |-
                                  PEM certificates of the authorities that may sign the certificate. Empty: those that the agents'
                                  image trusts. Needs tls.serverName.
                                maxLength: 65536
                                type: string
                              serverName:
                                description: |-
                                  The name that the server's certificate must be valid for. Empty: the certificate isn't
                                  checked, as in the kubelet's probes.
                                maxLength: 253
                                type: string
                                x-kubernetes-validations:
                                - message: tls.serverName must be the DNS name that
                                    the server's certificate is for
                                  rule: self == '' || self.matches('^[a-zA-Z0-9*]([-a-zA-Z0-9.]*[a-zA-Z0-9])?$')
                            type: object
                            x-kubernetes-validations:
                            - message: 'tls.caBundle needs tls.serverName, the DNS
                                name that the server''s certificate is for: without
                                it no certificate is verified'
                              rule: '!has(self.caBundle) || size(self.caBundle) ==
                                0 || has(self.serverName) && size(self.serverName)
                                > 0'
                        type: object
                        x-kubernetes-validations:
                        - message: 'probe.tcp needs a preset, such as {preset: postgresql},
                            or both send and expect'
                          rule: 'has(self.preset) ? !has(self.send) && !has(self.expect)
                            : has(self.send) && has(self.expect)'
                    type: object
                    x-kubernetes-validations:
                    - message: 'exactly one kind of probe must be set: one of mqtt,
                        http, grpc, tcp and kernel, such as servers.probe: {http:
                        {path: /healthz}}'
                      rule: '[has(self.mqtt), has(self.http), has(self.grpc), has(self.tcp),
                        has(self.kernel)].filter(x, x).size() in (has(self.progress)
                        ? [0, 1] : [1])'
                    - message: 'probe.progress is for other servers than Rollcall''s
                        heartbeat servers: remove probe.mqtt'
                      rule: '!has(self.mqtt) || !has(self.progress)'
                    - message: 'probe.port is the port of a health check: set probe.http,
                        probe.grpc or probe.tcp, or remove it'
                      rule: '!has(self.port) || has(self.http) || has(self.grpc) ||
                        has(self.tcp)'
                    - message: 'probe.kernel is for servers that get no requests:
                        remove it, or probe.progress'
                      rule: '!has(self.kernel) || !has(self.progress)'
                    - message: 'probe.interval is the interval of a health check:
                        set probe.http, probe.grpc or probe.tcp, or remove it'
                      rule: '!has(self.interval) || has(self.http) || has(self.grpc)
                        || has(self.tcp)'
                  rebalance:
                    description: |-
                      Spreads connections evenly across servers, for example when a new one starts. Absent: Off. Not for
                      heartbeat servers, which always rebalance.
                    properties:
                      clientsPerSecond:
                        default: 50
                        description: |-
                          How many connections are closed per second, on all servers together. Each busy server loses
                          at least one per second.
                        format: int32
                        maximum: 100000
                        minimum: 1
                        type: integer
                      mode:
                        default: Advise
                        description: |-
                          Automatic closes surplus connections. Advise only reports what Rollcall would do, in the condition
                          Balanced. Off does neither. Needs agent.sever.enabled=true in the chart.
                        enum:
                        - Automatic
                        - Advise
                        - "Off"
                        - false
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                  selector:
                    description: Selects pods by label in the Presence's namespace.
                      Set it and servers.port, or servers.service.
                    properties:
                      matchExpressions:
                        description: matchExpressions is a list of label selector
                          requirements. The requirements are ANDed.
                        items:
                          description: |-
                            A label selector requirement is a selector that contains values, a key, and an operator that
                            relates the key and values.
                          properties:
                            key:
                              description: key is the label key that the selector
                                applies to.
                              type: string
                            operator:
                              description: |-
                                operator represents a key's relationship to a set of values.
                                Valid operators are In, NotIn, Exists and DoesNotExist.
                              type: string
                            values:
                              description: |-
                                values is an array of string values. If the operator is In or NotIn,
                                the values array must be non-empty. If the operator is Exists or DoesNotExist,
                                the values array must be empty. This array is replaced during a strategic
                                merge patch.
                              items:
                                type: string
                              type: array
                              x-kubernetes-list-type: atomic
                          required:
                          - key
                          - operator
                          type: object
                        type: array
                        x-kubernetes-list-type: atomic
                      matchLabels:
                        additionalProperties:
                          type: string
                        description: |-
                          matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels
                          map is equivalent to an element of matchExpressions, whose key field is "key", the
                          operator is "In", and the values array contains only "value". The requirements are ANDed.
                        type: object
                    type: object
                    x-kubernetes-map-type: atomic
                    x-kubernetes-validations:
                    - message: 'servers.selector must not be empty: name a label of
                        the server pods, such as matchLabels: {app: broker}'
                      rule: has(self.matchLabels) && self.matchLabels.size() > 0 ||
                        has(self.matchExpressions) && self.matchExpressions.size()
                        > 0
                    - message: 'servers.selector.matchExpressions: the operator must
                        be In or NotIn with values, or Exists or DoesNotExist without'
                      rule: '!has(self.matchExpressions) || self.matchExpressions.all(e,
                        e.operator == ''In'' || e.operator == ''NotIn'' ? has(e.values)
                        && e.values.size() > 0 : (e.operator == ''Exists'' || e.operator
                        == ''DoesNotExist'') && (!has(e.values) || e.values.size()
                        == 0))'
                  service:
                    description: |-
                      A Service in the Presence's namespace. Rollcall watches its pods, and takes the port and the probe from
                      the Service and their readiness probe, unless you set them. The default probe.mqtt is then ignored. If the
                      Service has the label rollcall.dev/mode=Automatic, the Presence also takes each setting of the label that it doesn't set.
                    maxLength: 63
                    type: string
                    x-kubernetes-validations:
                    - message: servers.service must be the name of a Service in the
                        Presence's namespace, such as web
                      rule: self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')
                type: object
                x-kubernetes-validations:
                - fieldPath: .failover.divert
                  message: 'failover.divert must be Label for heartbeat servers (probe.mqtt),
                    which their Service selects by their label: EndpointSlice, ReadinessGate
                    and None are for servers probed by http, grpc or tcp'
                  rule: '!has(self.failover) || !has(self.failover.divert) || self.failover.divert
                    == ''Label'' || has(self.service) || has(self.probe) && !has(self.probe.mqtt)'
                - fieldPath: .rebalance
                  message: 'servers.rebalance is for servers probed by http, grpc
                    or tcp: remove it, because heartbeat servers (probe.mqtt) always
                    even their load'
                  rule: '!has(self.rebalance) || has(self.service) || has(self.probe)
                    && !has(self.probe.mqtt)'
                - fieldPath: .followEndpoints
                  message: 'servers.followEndpoints is for servers probed by http,
                    grpc or tcp: remove it, because heartbeat servers (probe.mqtt)
                    send their clients away themselves'
                  rule: '!has(self.followEndpoints) || has(self.service) || has(self.probe)
                    && !has(self.probe.mqtt)'
                - fieldPath: .selector
                  message: 'set either servers.service, such as service: web, or servers.selector'
                  rule: has(self.service) != has(self.selector)
                - fieldPath: .port
                  message: 'servers.port is required with servers.selector: name the
                    container port that clients use'
                  rule: has(self.service) || has(self.port)
            type: object
            x-kubernetes-validations:
            - message: 'exactly one of spec.nodes, spec.servers and spec.clients must
                be set: create a Presence for each'
              rule: '[has(self.nodes), has(self.servers), has(self.clients)].filter(x,
                x).size() == 1'
            - message: 'a Presence can''t change between spec.nodes, spec.servers
                and spec.clients: delete it and create another one'
              rule: has(self.nodes) == has(oldSelf.nodes) && has(self.servers) ==
                has(oldSelf.servers) && has(self.clients) == has(oldSelf.clients)
          status:
            description: |-
              PresenceStatus is the state of the members as counts, conditions and a short list of failures.
              The controller writes it only when something changes, never for a heartbeat.
            properties:
              advisedIntervals:
                description: |-
                  For each kind of network, the longest heartbeat interval that 99 % of the connections survive,
                  according to clients. You can set it as clients.interval.max.
                items:
                  description: AdvisedInterval is the interval that Rollcall suggests
                    for one kind of network.
                  properties:
                    max:
                      description: The longest heartbeat interval that nearly every
                        connection on this network survives.
                      type: string
                    network:
                      description: The kind of network.
                      maxLength: 32
                      type: string
                  required:
                  - max
                  - network
                  type: object
                maxItems: 40
                type: array
                x-kubernetes-list-map-keys:
                - network
                x-kubernetes-list-type: map
              conditions:
                description: The conditions of the Presence.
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
              counts:
                description: The numbers that kubectl get presence prints.
                properties:
                  alive:
                    description: Nodes or servers that are Alive, or clients that
                      are Online.
                    format: int32
                    minimum: 0
                    type: integer
                  connections:
                    description: |-
                      Client connections of servers that aren't heartbeat servers. Absent if no severer counts
                      them.
                    format: int32
                    minimum: 0
                    type: integer
                  dead:
                    description: Dead nodes and servers.
                    format: int32
                    minimum: 0
                    type: integer
                  members:
                    description: |-
                      How many members there are: the sum of counts.alive, counts.suspect, counts.overloaded and
                      counts.dead.
                    format: int32
                    minimum: 0
                    type: integer
                  overloaded:
                    description: Overloaded servers. Absent for nodes and clients.
                    format: int32
                    minimum: 0
                    type: integer
                  suspect:
                    description: |-
                      Nodes or servers that are Suspect or Unknown. Also nodes that are AgentDown, Isolated or Silent, and
                      clients that are Late or Orphaned.
                    format: int32
                    minimum: 0
                    type: integer
                type: object
              evacuations:
                description: Up to 8 nodes that Rollcall has tainted, and how long
                  it took to replace their pods.
                items:
                  description: Evacuation shows how many pods of a tainted node run
                    again on other nodes.
                  properties:
                    elsewhere:
                      description: How many deleted pods were recreated on other nodes
                        and are Ready.
                      format: int32
                      minimum: 0
                      type: integer
                    message:
                      description: Which pods aren't Ready elsewhere yet.
                      maxLength: 1024
                      type: string
                    node:
                      description: The node.
                      maxLength: 253
                      type: string
                    pods:
                      description: How many of the node's pods Kubernetes deleted,
                        not counting pods without a controller.
                      format: int32
                      minimum: 0
                      type: integer
                    taintedAt:
                      description: When Rollcall added the taint.
                      format: date-time
                      type: string
                    took:
                      description: 'The time from the taint until all replacement
                        pods were Ready. Absent: some are missing.'
                      type: string
                    untaintedAt:
                      description: 'When the taint was removed. Absent: it is still
                        there.'
                      format: date-time
                      type: string
                  required:
                  - node
                  - taintedAt
                  type: object
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - node
                x-kubernetes-list-type: map
              followsEndpoints:
                description: 'True while the severers may act on servers.followEndpoints:
                  the mode is Automatic, and Rollcall isn''t paused.'
                type: boolean
              fromService:
                description: The settings that Rollcall has taken from servers.service
                  and its pods.
                properties:
                  labelSettings:
                    description: |-
                      The settings that the Presence takes from the Service's label, because it doesn't set them itself. They have the form
                      of spec.servers. Absent: the label doesn't give the Service the mode Automatic, or the Presence is derived.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  message:
                    description: Why Rollcall can't use the Service, or the readiness
                      probe.
                    maxLength: 1024
                    type: string
                  overruledBy:
                    description: |-
                      Another Service of these pods that has the mode Advise or Off in its label. While it is set, the Presence only
                      advises.
                    maxLength: 63
                    type: string
                  port:
                    anyOf:
                    - type: integer
                    - type: string
                    description: The container port that clients use.
                    x-kubernetes-int-or-string: true
                  preStop:
                    description: |-
                      Whether new pods get Rollcall's preStop hook while the Service has the mode Automatic by a label: Eligible, or why
                      they don't. Absent: the installation adds no hooks, or the Service has no pods.
                    maxLength: 63
                    type: string
                  probe:
                    description: The pods' readiness probe, or probe.kernel if agents
                      can't send it.
                    properties:
                      grpc:
                        description: Calls grpc.health.v1.Health/Check, which must
                          answer SERVING.
                        properties:
                          service:
                            description: 'The gRPC service to check. Empty: the whole
                              server.'
                            maxLength: 253
                            type: string
                          tls:
                            description: 'Uses TLS. Absent: plain text.'
                            properties:
                              caBundle:
                                description: |-
                                  PEM certificates of the authorities that may sign the certificate. Empty: those that the agents'
                                  image trusts. Needs tls.serverName.
                                maxLength: 65536
                                type: string
                              serverName:
                                description: |-
                                  The name that the server's certificate must be valid for. Empty: the certificate isn't
                                  checked, as in the kubelet's probes.
                                maxLength: 253
                                type: string
                                x-kubernetes-validations:
                                - message: tls.serverName must be the DNS name that
                                    the server's certificate is for
                                  rule: self == '' || self.matches('^[a-zA-Z0-9*]([-a-zA-Z0-9.]*[a-zA-Z0-9])?$')
                            type: object
                            x-kubernetes-validations:
                            - message: 'tls.caBundle needs tls.serverName, the DNS
                                name that the server''s certificate is for: without
                                it no certificate is verified'
                              rule: '!has(self.caBundle) || size(self.caBundle) ==
                                0 || has(self.serverName) && size(self.serverName)
                                > 0'
                        type: object
                      http:
                        description: Sends GET requests, each on a new connection.
                        properties:
                          codes:
                            default:
                            - 200-399
                            description: Status codes of a good answer, or ranges
                              of them. Other codes of 500 or above count as failures.
                            items:
                              maxLength: 7
                              x-kubernetes-int-or-string: true
                            maxItems: 16
                            minItems: 1
                            type: array
                            x-kubernetes-list-type: set
                            x-kubernetes-validations:
                            - message: 'probe.http.codes: put each code in quotes,
                                such as "200", because YAML reads it as a number otherwise'
                              rule: self.all(c, type(c) == string)
                            - message: probe.http.codes must be status codes or ranges
                                of them, such as 200 or 200-399
                              rule: self.all(c, type(c) != string || (size(c) == 3
                                || size(c) == 7 && c.charAt(3) == '-') && [0, 4].all(i,
                                i >= size(c) || c.charAt(i) in ['1', '2', '3', '4',
                                '5'] && [i + 1, i + 2].all(j, c.charAt(j) in ['0',
                                '1', '2', '3', '4', '5', '6', '7', '8', '9'])))
                          headers:
                            description: Additional request headers.
                            items:
                              description: HTTPHeader is one header of a request.
                              properties:
                                name:
                                  description: The header's name.
                                  maxLength: 256
                                  type: string
                                  x-kubernetes-validations:
                                  - message: probe.http.headers.name must be the name
                                      of a header, and none of Host (use probe.http.host),
                                      Connection, Content-Length and Transfer-Encoding
                                    rule: self.matches('^[-A-Za-z0-9_]+$') && !(self.lowerAscii()
                                      in ['host', 'connection', 'content-length',
                                      'transfer-encoding'])
                                value:
                                  description: The header's value. All readers of
                                    the Presence can see it.
                                  maxLength: 4096
                                  x-kubernetes-int-or-string: true
                              required:
                              - name
                              - value
                              type: object
                            maxItems: 16
                            type: array
                            x-kubernetes-list-map-keys:
                            - name
                            x-kubernetes-list-type: map
                            x-kubernetes-validations:
                            - message: 'probe.http.headers.value: put the number in
                                quotes, such as "1"'
                              rule: self.all(h, type(h.value) == string)
                            - message: probe.http.headers.value must be printable
                              rule: self.all(h, type(h.value) != string || !h.value.matches('\\pC'))
                            - message: probe.http.headers.value must have only ASCII
                                characters
                              rule: self.all(h, type(h.value) != string || size(bytes(h.value))
                                == size(h.value))
                          headersFrom:
                            description: Headers from a Secret.
                            properties:
                              secretRef:
                                description: |-
                                  A Secret in the Presence's namespace. Each key is the name of a header, such as
                                  Authorization. The agents need a Role that lets them get the Secret.
                                properties:
                                  name:
                                    description: |-
                                      The name of a Secret in the Presence's namespace. Each of its keys is a header, such as
                                      Authorization. The agents need a Role that lets them get it.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                    x-kubernetes-validations:
                                    - message: probe.http.headersFrom.secretRef.name
                                        must be the name of a Secret in the Presence's
                                        namespace
                                      rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                                required:
                                - name
                                type: object
                            required:
                            - secretRef
                            type: object
                          host:
                            description: 'The Host header. Empty: the pod''s address.'
                            maxLength: 253
                            type: string
                            x-kubernetes-validations:
                            - message: probe.http.host must be a host name, with a
                                port if need be
                              rule: self.matches('^[!-~]*$')
                          path:
                            default: /
                            description: Path and query of the request. The probe
                              uses HEAD if the server accepts only HEAD.
                            maxLength: 1024
                            type: string
                            x-kubernetes-validations:
                            - message: probe.http.path must begin with / and hold
                                no spaces, such as /healthz
                              rule: self.matches('^/[!-~]*$')
                          tls:
                            description: 'Uses HTTPS. Absent: HTTP.'
                            properties:
                              caBundle:
                                description: |-
                                  PEM certificates of the authorities that may sign the certificate. Empty: those that the agents'
                                  image trusts. Needs tls.serverName.
                                maxLength: 65536
                                type: string
                              serverName:
                                description: |-
                                  The name that the server's certificate must be valid for. Empty: the certificate isn't
                                  checked, as in the kubelet's probes.
                                maxLength: 253
                                type: string
                                x-kubernetes-validations:
                                - message: tls.serverName must be the DNS name that
                                    the server's certificate is for
                                  rule: self == '' || self.matches('^[a-zA-Z0-9*]([-a-zA-Z0-9.]*[a-zA-Z0-9])?$')
                            type: object
                            x-kubernetes-validations:
                            - message: 'tls.caBundle needs tls.serverName, the DNS
                                name that the server''s certificate is for: without
                                it no certificate is verified'
                              rule: '!has(self.caBundle) || size(self.caBundle) ==
                                0 || has(self.serverName) && size(self.serverName)
                                > 0'
                        type: object
                        x-kubernetes-validations:
                        - message: 'probe.http.headersFrom needs probe.http.tls.serverName:
                            without it the server''s certificate isn''t checked, and
                            the Secret could go to another server'
                          rule: '!has(self.headersFrom) || has(self.tls) && has(self.tls.serverName)
                            && size(self.tls.serverName) > 0'
                      interval:
                        description: |-
                          The time between two health checks of a healthy pod, by all agents together. A suspect pod gets up to
                          six a second. Absent: healthy pods get six a second, too.
                        maxLength: 68
                        type: string
                        x-kubernetes-validations:
                        - message: probe.interval must be a duration from 1s to 1m,
                            such as 5s
                          rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                            && duration(self) >= duration('1s') && duration(self)
                            <= duration('1m')
                      kernel:
                        description: Sends no requests, and relies on what the kernel
                          of the pod's node shows. Needs the severer.
                        type: object
                      mqtt:
                        description: |-
                          Keeps an MQTT session on the server and pings it. Only for Rollcall's own heartbeat
                          servers.
                        type: object
                      port:
                        anyOf:
                        - type: integer
                        - type: string
                        description: 'The container port of the health check, by name
                          or number. Absent: servers.port.'
                        x-kubernetes-int-or-string: true
                        x-kubernetes-validations:
                        - message: 'probe.port must be a container port: its name
                            (at most 15 of a-z, 0-9 and -, with a letter) or its number,
                            from 1 to 65535'
                          rule: 'type(self) == int ? self >= 1 && self <= 65535 :
                            self.matches(''^[a-z0-9]([-a-z0-9]{0,13}[a-z0-9])?$'')
                            && self.matches(''[a-z]'')'
                      progress:
                        description: |-
                          Reads the pod's own Prometheus metrics. They distinguish a hung server from a busy one. Use it
                          alone, or with probe.http, probe.grpc or probe.tcp.
                        properties:
                          done:
                            description: Counters that increase while work gets done.
                              Exclude the probes' own requests.
                            items:
                              maxLength: 512
                              type: string
                            maxItems: 8
                            minItems: 1
                            type: array
                            x-kubernetes-list-type: set
                            x-kubernetes-validations:
                            - message: probe.progress.done must be names of metrics,
                                with labels if need be, such as requests_total{path!="/health"}
                              rule: self.all(s, s.matches('^ *([a-zA-Z_:][a-zA-Z0-9_:]*
                                *([{].*[}])?|[{].+[}]) *$'))
                          headersFrom:
                            description: Headers from a Secret, such as a token. Needs
                              tls.serverName.
                            properties:
                              secretRef:
                                description: |-
                                  A Secret in the Presence's namespace. Each key is the name of a header, such as
                                  Authorization. The agents need a Role that lets them get the Secret.
                                properties:
                                  name:
                                    description: |-
                                      The name of a Secret in the Presence's namespace. Each of its keys is a header, such as
                                      Authorization. The agents need a Role that lets them get it.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                    x-kubernetes-validations:
                                    - message: probe.http.headersFrom.secretRef.name
                                        must be the name of a Secret in the Presence's
                                        namespace
                                      rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                                required:
                                - name
                                type: object
                            required:
                            - secretRef
                            type: object
                          path:
                            description: 'Path and query of the metrics. Absent: the
                              preset''s path, or /metrics.'
                            maxLength: 1024
                            type: string
                            x-kubernetes-validations:
                            - message: probe.progress.path must begin with / and hold
                                no spaces, such as /metrics
                              rule: self.matches('^/[!-~]*$')
                          port:
                            anyOf:
                            - type: integer
                            - type: string
                            description: 'The container port of the metrics, by name
                              or number. Absent: the preset''s port, or servers.port.'
                            x-kubernetes-int-or-string: true
                            x-kubernetes-validations:
                            - message: 'probe.progress.port must be a container port:
                                its name (at most 15 of a-z, 0-9 and -, with a letter)
                                or its number, from 1 to 65535'
                              rule: 'type(self) == int ? self >= 1 && self <= 65535
                                : self.matches(''^[a-z0-9]([-a-z0-9]{0,13}[a-z0-9])?$'')
                                && self.matches(''[a-z]'')'
                          preset:
                            description: |-
                              The kind of server. It sets defaults for the metrics' names, port and path. The other fields
                              override them.
                            enum:
                            - vllm
                            - sglang
                            - tgi
                            - triton
                            - nats
                            - envoy
                            - caddy
                            - etcd
                            - spring-boot
                            - postgresql
                            type: string
                          stalledAfter:
                            description: |-
                              How long the server may complete no work while requests wait. Choose more than the server ever needs
                              for one piece of work. Absent: the preset's value, or 30s.
                            maxLength: 68
                            type: string
                            x-kubernetes-validations:
                            - message: probe.progress.stalledAfter must be a duration
                                from 10s to 1h, such as 30s
                              rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                                && duration(self) >= duration('10s') && duration(self)
                                <= duration('1h')
                          tls:
                            description: 'Uses HTTPS. Absent: HTTP.'
                            properties:
                              caBundle:
                                description: |-
                                  PEM certificates of the authorities that may sign the certificate. Empty: those that the agents'
                                  image trusts. Needs tls.serverName.
                                maxLength: 65536
                                type: string
                              serverName:
                                description: |-
                                  The name that the server's certificate must be valid for. Empty: the certificate isn't
                                  checked, as in the kubelet's probes.
                                maxLength: 253
                                type: string
                                x-kubernetes-validations:
                                - message: tls.serverName must be the DNS name that
                                    the server's certificate is for
                                  rule: self == '' || self.matches('^[a-zA-Z0-9*]([-a-zA-Z0-9.]*[a-zA-Z0-9])?$')
                            type: object
                            x-kubernetes-validations:
                            - message: 'tls.caBundle needs tls.serverName, the DNS
                                name that the server''s certificate is for: without
                                it no certificate is verified'
                              rule: '!has(self.caBundle) || size(self.caBundle) ==
                                0 || has(self.serverName) && size(self.serverName)
                                > 0'
                          waiting:
                            description: |-
                              Gauges of the requests that wait or are being served, written as in PromQL, such as
                              requests_in_flight{handler!="/metrics"}. Requests count as waiting if any gauge is above 0.
                            items:
                              maxLength: 512
                              type: string
                            maxItems: 8
                            minItems: 1
                            type: array
                            x-kubernetes-list-type: set
                            x-kubernetes-validations:
                            - message: probe.progress.waiting must be names of metrics,
                                with labels if need be, such as requests_waiting{model="a"}
                              rule: self.all(s, s.matches('^ *([a-zA-Z_:][a-zA-Z0-9_:]*
                                *([{].*[}])?|[{].+[}]) *$'))
                        type: object
                        x-kubernetes-validations:
                        - message: 'probe.progress.headersFrom needs probe.progress.tls.serverName:
                            without it the server''s certificate isn''t checked, and
                            the Secret could go to another server'
                          rule: '!has(self.headersFrom) || has(self.tls) && has(self.tls.serverName)
                            && size(self.tls.serverName) > 0'
                        - message: 'probe.progress needs a preset, such as {preset:
                            vllm}, or both waiting and done'
                          rule: has(self.preset) || has(self.waiting) && has(self.done)
                        - message: 'probe.progress.waiting and probe.progress.done
                            must name different metrics: a gauge of the requests that
                            wait, and a counter of the work that is done'
                          rule: '!has(self.waiting) || !has(self.done) || self.waiting.all(w,
                            !(w in self.done))'
                      tcp:
                        description: Sends bytes, and waits for the expected answer.
                        properties:
                          expect:
                            description: |-
                              What the answer must contain, with the same escapes as tcp.send. Choose text that the server sends
                              only after a request.
                            maxLength: 1024
                            minLength: 1
                            type: string
                            x-kubernetes-validations:
                            - message: 'probe.tcp.expect: after a backslash comes
                                one of r, n, t, \ and xNN (a byte in hexadecimal),
                                such as +PONG'
                              rule: self.matches('^([^\\\\]|\\\\[rnt\\\\]|\\\\x[0-9a-fA-F]{2})*$')
                          once:
                            description: 'Has no effect: every probe uses a new connection.'
                            type: boolean
                          preset:
                            description: |-
                              The kind of database: postgresql, mysql (also MariaDB) or redis (also Valkey). Set it instead of
                              tcp.send and tcp.expect.
                            enum:
                            - postgresql
                            - mysql
                            - redis
                            type: string
                          send:
                            description: What the probe sends. \r, \n, \t, \\ and
                              \xNN stand for those bytes.
                            maxLength: 1024
                            minLength: 1
                            type: string
                            x-kubernetes-validations:
                            - message: 'probe.tcp.send: after a backslash comes one
                                of r, n, t, \ and xNN (a byte in hexadecimal), such
                                as PING\r\n'
                              rule: self.matches('^([^\\\\]|\\\\[rnt\\\\]|\\\\x[0-9a-fA-F]{2})*$')
                          tls:
                            description: 'Uses TLS. Absent: plain TCP.'
                            properties:
                              caBundle:
                                description: |-
                                  PEM certificates of the authorities that may sign the certificate. Empty: those that the agents'
                                  image trusts. Needs tls.serverName.
                                maxLength: 65536
                                type: string
                              serverName:
                                description: |-
                                  The name that the server's certificate must be valid for. Empty: the certificate isn't
                                  checked, as in the kubelet's probes.
                                maxLength: 253
                                type: string
                                x-kubernetes-validations:
                                - message: tls.serverName must be the DNS name that
                                    the server's certificate is for
                                  rule: self == '' || self.matches('^[a-zA-Z0-9*]([-a-zA-Z0-9.]*[a-zA-Z0-9])?$')
                            type: object
                            x-kubernetes-validations:
                            - message: 'tls.caBundle needs tls.serverName, the DNS
                                name that the server''s certificate is for: without
                                it no certificate is verified'
                              rule: '!has(self.caBundle) || size(self.caBundle) ==
                                0 || has(self.serverName) && size(self.serverName)
                                > 0'
                        type: object
                        x-kubernetes-validations:
                        - message: 'probe.tcp needs a preset, such as {preset: postgresql},
                            or both send and expect'
                          rule: 'has(self.preset) ? !has(self.send) && !has(self.expect)
                            : has(self.send) && has(self.expect)'
                    type: object
                    x-kubernetes-validations:
                    - message: 'exactly one kind of probe must be set: one of mqtt,
                        http, grpc, tcp and kernel, such as servers.probe: {http:
                        {path: /healthz}}'
                      rule: '[has(self.mqtt), has(self.http), has(self.grpc), has(self.tcp),
                        has(self.kernel)].filter(x, x).size() in (has(self.progress)
                        ? [0, 1] : [1])'
                    - message: 'probe.progress is for other servers than Rollcall''s
                        heartbeat servers: remove probe.mqtt'
                      rule: '!has(self.mqtt) || !has(self.progress)'
                    - message: 'probe.port is the port of a health check: set probe.http,
                        probe.grpc or probe.tcp, or remove it'
                      rule: '!has(self.port) || has(self.http) || has(self.grpc) ||
                        has(self.tcp)'
                    - message: 'probe.kernel is for servers that get no requests:
                        remove it, or probe.progress'
                      rule: '!has(self.kernel) || !has(self.progress)'
                    - message: 'probe.interval is the interval of a health check:
                        set probe.http, probe.grpc or probe.tcp, or remove it'
                      rule: '!has(self.interval) || has(self.http) || has(self.grpc)
                        || has(self.tcp)'
                  selector:
                    additionalProperties:
                      type: string
                    description: 'The Service''s selector. Absent: Rollcall can''t
                      use the Service.'
                    type: object
                  service:
                    description: The Service that the settings come from.
                    maxLength: 63
                    type: string
                  timeout:
                    description: The timeout of the readiness probe. It replaces a
                      shorter servers.overload.answerTime.
                    type: string
                required:
                - service
                type: object
              hangs:
                description: The last 16 hangs of servers, the oldest first.
                items:
                  description: |-
                    Hang is a time in which a server, or one of its processes, didn't answer its clients in time, or failed their
                    requests.
                  properties:
                    cause:
                      description: Why the pod hung.
                      properties:
                        callee:
                          description: 'With WaitsForPeer: the troubled pod that this
                            pod calls, if Rollcall watches it.'
                          properties:
                            namespace:
                              description: The namespace of the callee.
                              maxLength: 63
                              type: string
                            pod:
                              description: The name of the callee. Absent if it is
                                in another namespace, which the readers of this status
                                may not view.
                              maxLength: 253
                              type: string
                            presence:
                              description: The Presence that watches the callee.
                              maxLength: 253
                              type: string
                            service:
                              description: A Service of the callee. Absent if it has
                                none.
                              maxLength: 63
                              type: string
                          required:
                          - namespace
                          - presence
                          type: object
                        dependency:
                          description: 'With WaitsForPeer: what the pod waits for,
                            such as postgres.shop:5432. Absent if callee is set.'
                          maxLength: 512
                          type: string
                        message:
                          description: 'One sentence, such as: The pod waits for postgres.shop:5432.'
                          maxLength: 512
                          type: string
                        reason:
                          description: BurnsCPU, Throttled, MemoryLimit, Idle, WaitsForPeer
                            or Unknown. Later releases may add reasons.
                          maxLength: 64
                          type: string
                      required:
                      - message
                      - reason
                      type: object
                    endedAt:
                      description: 'When the pod answered again, or ended. Absent:
                        it still hangs.'
                      format: date-time
                      type: string
                    outcome:
                      description: |-
                        What Rollcall did: Moved, TakenOut (the pod left its Services, but no open connection moved), Undone, Advised (in
                        mode Automatic, the pod would have left), or the reason why it did nothing, such as TooManyLost.
                      maxLength: 64
                      type: string
                    server:
                      description: The pod, in the Presence's namespace.
                      maxLength: 253
                      type: string
                    startedAt:
                      description: When the first evidence of the hang was seen.
                      format: date-time
                      type: string
                    waitingClients:
                      description: 'The most client connections that waited for the
                        pod at one time. Absent: no severer counted them.'
                      format: int32
                      minimum: 0
                      type: integer
                  required:
                  - server
                  - startedAt
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-type: atomic
              mode:
                description: |-
                  For servers: servers.failover.mode. For nodes: nodes.onDead.mode, but Automatic if
                  nodes.failover.mode is Automatic and nodes.onDead.mode isn't Taint. Absent for clients.
                enum:
                - Automatic
                - Taint
                - Advise
                - "Off"
                type: string
              notAlive:
                description: Up to 32 nodes or servers that aren't alive. Never clients.
                items:
                  description: MemberStatus is one member that is not alive.
                  properties:
                    message:
                      description: Why the member is in this state, with the evidence.
                      maxLength: 1024
                      type: string
                    name:
                      description: The node, or the pod in the Presence's namespace.
                      maxLength: 253
                      type: string
                    since:
                      description: When the member entered this state.
                      format: date-time
                      type: string
                    state:
                      description: The member's state, such as Suspect, Overloaded
                        or Dead.
                      maxLength: 64
                      type: string
                  required:
                  - name
                  - state
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              observedGeneration:
                description: The generation of the spec that this status belongs to.
                format: int64
                type: integer
              otherPorts:
                description: |-
                  The TCP ports besides servers.port that Services route to. Rollcall counts their connections, and
                  closes them if a pod hangs.
                items:
                  format: int32
                  type: integer
                maxItems: 128
                type: array
                x-kubernetes-list-type: atomic
              problems:
                description: The problems that the conditions report, each with its
                  cause and its fix.
                items:
                  description: Problem is something that a user can fix. The message
                    of its condition is its cause, followed by its fix.
                  properties:
                    cause:
                      description: What is wrong, and what follows from it.
                      maxLength: 1024
                      type: string
                    condition:
                      description: The type of the condition that reports the problem.
                      maxLength: 64
                      type: string
                    fix:
                      description: What you can do about it. It may end in a command.
                      maxLength: 1024
                      type: string
                    reason:
                      description: |-
                        The reason of the problem, which is usually that of the condition. The message of Frozen can also report a
                        problem with a reason of its own, such as OnlyServer.
                      maxLength: 64
                      type: string
                  required:
                  - cause
                  - condition
                  - fix
                  - reason
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-type: atomic
              protection:
                description: |-
                  What clients get if a pod hangs and in a rollout, and the step that would improve that most. Absent for
                  heartbeat servers, in the mode Off, and while no pod serves.
                properties:
                  handsOver:
                    description: True if this counts on a handover.
                    type: boolean
                  hang:
                    description: 'What happens if a pod hangs, in a few words. In
                      the mode Advise: what would happen in the mode Automatic.'
                    maxLength: 64
                    type: string
                  instructions:
                    description: How to take that step.
                    maxLength: 1024
                    type: string
                  message:
                    description: One line that says what holds in a hang and in a
                      rollout, why, and which step would improve that most.
                    maxLength: 2048
                    type: string
                  nextStep:
                    description: 'The step that would improve this most, in a few
                      words. Absent: Rollcall knows of none.'
                    maxLength: 64
                    type: string
                  onlyWith:
                    description: 'What is missing for all this to hold, such as the
                      label rollcall.dev/mode=Automatic. Absent: it holds now.'
                    maxLength: 256
                    type: string
                  rollout:
                    description: 'What happens in a rollout, in a few words. In the
                      mode Advise: what would happen in the mode Automatic.'
                    maxLength: 64
                    type: string
                required:
                - hang
                - message
                - rollout
                type: object
              reason:
                description: The most urgent problem, or else why Rollcall wouldn't
                  act on a failure. Absent if there is neither.
                maxLength: 64
                type: string
              restarts:
                description: The evictions of the last hour that count toward servers.failover.restart.maxPerHour.
                items:
                  description: Restart is the eviction of a hung pod.
                  properties:
                    evictedAt:
                      description: When Rollcall evicted the pod.
                      format: date-time
                      type: string
                    server:
                      description: The pod, in the Presence's namespace.
                      maxLength: 253
                      type: string
                  required:
                  - evictedAt
                  - server
                  type: object
                maxItems: 100
                type: array
                x-kubernetes-list-type: atomic
              roomForUnready:
                description: |-
                  Whether the other pods can take the clients of the unready pods. With Doubtful, the severers move a few at a time.
                  With None, they move none. Absent: the other pods have room, or no unready pod has clients.
                enum:
                - Doubtful
                - None
                type: string
              routedServices:
                description: |-
                  The pods' Services that an Ingress or a route of the Gateway API leads to, without any sign of affinity. An
                  ingress or a gateway that calls the pods by their addresses counts as a client of these Services.
                items:
                  type: string
                maxItems: 128
                type: array
                x-kubernetes-list-type: atomic
              sessionAffinities:
                description: Up to 128 Services of the servers that bind each client
                  to one pod, by themselves or through an ingress.
                items:
                  description: SessionAffinity says why the clients of a Service are
                    bound to their pods.
                  properties:
                    annotation:
                      description: The annotation that turns affinity on. Absent if
                        a field does, such as the Service's sessionAffinity.
                      type: string
                    gatewayObject:
                      description: The route or policy of the Gateway API that turns
                        affinity on, such as HTTPRoute/shop.
                      type: string
                    ingress:
                      description: The Ingress with that annotation. Absent if the
                        Service has the annotation.
                      type: string
                    service:
                      description: The name of the Service.
                      type: string
                  required:
                  - service
                  type: object
                maxItems: 128
                type: array
                x-kubernetes-list-type: atomic
              sever:
                description: |-
                  How long Rollcall waits before it closes connections. Absent for heartbeat servers, and if
                  failover.sever.mode is Off.
                properties:
                  after:
                    description: How long a server may answer no client before its
                      connections are closed.
                    type: string
                required:
                - after
                type: object
              subject:
                description: 'The kind of members: Nodes, Servers or Clients.'
                enum:
                - Nodes
                - Servers
                - Clients
                type: string
              troubledPods:
                description: Up to 32 pods that are dead, hang, fail requests or are
                  slow. Those that are the cause come first.
                items:
                  description: TroubledPod is a pod that fails its clients or makes
                    them wait, or that is out of service because it did.
                  properties:
                    clients:
                      description: What has become of the pod's clients. Absent if
                        it has none, if no severer counts them, and for a heartbeat
                        server.
                      properties:
                        fate:
                          description: 'What happens to the remaining ones: Move,
                            Wait (for a deadline or for the controller) or Stay.'
                          maxLength: 64
                          type: string
                        message:
                          description: Why they wait or stay.
                          maxLength: 1024
                          type: string
                        moved:
                          description: How many have left during the pod's Failover.
                          format: int32
                          minimum: 0
                          type: integer
                        remaining:
                          description: How many are still connected.
                          format: int32
                          minimum: 0
                          type: integer
                        until:
                          description: When the wait ends. Absent if no time is known.
                          format: date-time
                          type: string
                        waiting:
                          description: How many of those have waited for a second
                            or more.
                          format: int32
                          minimum: 0
                          type: integer
                      type: object
                    dependency:
                      description: What the pod waits for if that is no troubled pod,
                        such as postgres.shop:5432.
                      maxLength: 512
                      type: string
                    heldBack:
                      description: Why that rule keeps the pod as it is, and what
                        would change that. Absent if there is nothing to add to the
                        evidence.
                      maxLength: 1024
                      type: string
                    message:
                      description: The evidence.
                      maxLength: 1024
                      type: string
                    name:
                      description: The pod, in the Presence's namespace.
                      maxLength: 253
                      type: string
                    outOfService:
                      description: True while a Failover keeps new clients away from
                        the pod.
                      type: boolean
                    rule:
                      description: |-
                        The rule of Rollcall's policy that says whether the pod gets clients, such as OutOfService or PeersAreTooBusy. Later
                        releases may change the rules.
                      maxLength: 64
                      type: string
                    since:
                      description: When the symptom began.
                      format: date-time
                      type: string
                    symptom:
                      description: Dead, Hangs, RequestsFail or Slow. Later releases
                        may add symptoms.
                      maxLength: 64
                      type: string
                    waitsFor:
                      description: The troubled pod that this pod calls. Absent if
                        the pod is the cause itself, as far as Rollcall can see.
                      properties:
                        namespace:
                          description: The namespace of the callee.
                          maxLength: 63
                          type: string
                        pod:
                          description: The name of the callee. Absent if it is in
                            another namespace, which the readers of this status may
                            not view.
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
                  required:
                  - name
                  - symptom
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
            type: object
        required:
        - spec
        type: object
        x-kubernetes-validations:
        - message: 'metadata.name must be at most 63 characters: clients send it in
            their MQTT user name, and it is part of every session''s key'
          rule: self.metadata.name.size() <= 63
    served: true
    storage: true
    subresources:
      status: {}
