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
                    description: Extra time that Rollcall waits for an overdue heartbeat
                      before it marks the client Offline.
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
                        description: The longest time between two heartbeats. A client
                          that asks for more, or names no interval, gets this one.
                        type: string
                        x-kubernetes-validations:
                        - message: clients.interval.max must be whole seconds from
                            1s to 18h, such as 10m
                          rule: self.matches('^([0-9]{1,5}(h|m|s)){1,3}$') && duration(self)
                            >= duration('1s') && duration(self) <= duration('18h')
                      min:
                        default: 1s
                        description: The shortest time between two heartbeats. A client
                          that asks for less gets this interval.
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
                    description: |-
                      How many intervals may pass without a heartbeat before the client gets the state Late. Rollcall allows a quarter of
                      an interval more, for jitter.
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
                      What happens when a client sends an MQTT DISCONNECT. With EndLease, the client is Offline at once. With
                      KeepLease, it counts as asleep, and is Offline only if its next heartbeat doesn't come in time. Absent: EndLease.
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
                    description: |-
                      Makes Rollcall count only the heartbeats that the client has signed. Needs MQTT 5. Absent: every packet counts as
                      a heartbeat.
                    properties:
                      maxSkew:
                        default: 30s
                        description: How much the client's clock may differ from the
                          heartbeat server's, including the network delay.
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
                    description: |-
                      What Rollcall does for the clients of a node's pods if the node dies, freezes, or is cut off from the other
                      nodes.
                    properties:
                      mode:
                        description: |-
                          With Automatic, Rollcall removes a failed node's pods from their Services, and closes their clients' connections.
                          With Advise, it only records what it would do. With Off, it does neither. If a pod's own Presence has the
                          mode Automatic, Rollcall always moves its clients. Absent: Advise, or Off if nodes.onDead.mode is Off.
                        enum:
                        - Automatic
                        - Advise
                        - "Off"
                        - false
                        x-kubernetes-preserve-unknown-fields: true
                      severAfter:
                        description: |-
                          How long a node must be silent before Rollcall closes all connections to its pods, even those with a running
                          request. If a pod's Presence sets a longer servers.failover.sever.after, that time applies. Absent: 12s, with two
                          exceptions. If a pod's Presence has the mode Automatic, idle connections close after 4s, or after 8s on a frozen
                          node. If the node is only cut off or frozen, requests may run until the deadlines in servers.failover.sever.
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
                          How long a node must stay Dead before Rollcall taints it, if nodes.onDead.mode is Taint. The default is longer
                          than a network switch needs to reboot.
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
                          With Taint, Rollcall taints dead nodes, so that Kubernetes recreates their pods elsewhere. With Advise, it lists
                          them in the status. With Off, it only counts them.
                        enum:
                        - Taint
                        - Advise
                        - "Off"
                        - false
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                  selector:
                    default: {}
                    description: Selects the nodes to watch, by label. An empty selector
                      selects all nodes.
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
                          How many clients Rollcall moves per second when a Failover begins. If a pod hangs or terminates, its handovers
                          and drains ignore this rate, unless you lower it or set sever.clientsPerSecond.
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
                          With the value HTTP, Rollcall moves cleartext HTTP/1.x and HTTP/2 clients without a reset. It passes the requests
                          that a hung pod hasn't read to another pod. It also asks the clients of a pod that is out of service to
                          reconnect. Needs sever.mode=Paced, and agent.sever.handover=true in the chart. Absent: Off. Not for heartbeat
                          servers.
                        enum:
                        - "Off"
                        - HTTP
                        - false
                        x-kubernetes-preserve-unknown-fields: true
                      handoverToLastPod:
                        description: |-
                          If true, Rollcall may pass a hung pod's requests to the last working pod, as a Service with two pods requires. An
                          HTTP/1.x request that the hung pod has read and not answered may have caused the hang, so Rollcall passes on no
                          repeat of it. If another request blocks the last pod too, the whole Service is down. Absent: a handover needs two
                          working pods.
                        type: boolean
                      maxFailed:
                        anyOf:
                        - type: integer
                        - type: string
                        description: |-
                          How many pods may fail at once, as a number or a percentage. If more fail, the cause is probably shared, so
                          Rollcall moves no clients. One failed pod is always allowed. A failure counts for 10 minutes, or less if the
                          pod's clients have moved. Absent: 15%, but no limit for your application's pods that hang or fail nearly all
                          requests.
                        x-kubernetes-int-or-string: true
                        x-kubernetes-validations:
                        - message: failover.maxFailed must be a number from 1 to 1000,
                            or a share from 1% to 100%, such as 15%
                          rule: 'type(self) == int ? self >= 1 && self <= 1000 : self.matches(''^([1-9][0-9]?|100)%$'')'
                      maxLoad:
                        description: |-
                          How busy, in percent, the other pods may become when they take the clients of a failed, slow or unready pod. If
                          they would be busier, Rollcall doesn't move these clients. It estimates the load from CPU time, queues and waits.
                          Absent: 85, but Rollcall ignores that limit once a pod has hung for a minute. Once a pod has failed nearly all
                          requests for a minute, the limit is 100. Not for heartbeat servers, which report their capacity.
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
                          How many pods Rollcall may keep out of their Services at once, as a number or a percentage. One pod is always
                          allowed. A hung pod no longer counts once its clients have moved and no other pod has failed for a minute.
                          Absent: 10%, but no limit for your application's pods that hang or fail nearly all requests.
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
                          How many pods must be healthy for Rollcall to move any clients, as a number or a percentage. A pod that refuses
                          the probe, such as with a 401, counts as healthy. Absent: 50%. If failover.maxFailed is absent too, your slow
                          pods count as healthy when Rollcall decides about a pod that hangs or fails nearly all requests.
                        x-kubernetes-int-or-string: true
                        x-kubernetes-validations:
                        - message: failover.minHealthy must be a number from 1 to
                            1000, or a share from 1% to 100%, such as 50%
                          rule: 'type(self) == int ? self >= 1 && self <= 1000 : self.matches(''^([1-9][0-9]?|100)%$'')'
                      mode:
                        description: |-
                          With Automatic, Rollcall moves the clients of a failed pod. With Advise, it only records what it would do. With
                          Off, it only reports the pod's state. Absent: Advise, unless the Service in servers.service has the label
                          rollcall.dev/mode=Automatic.
                        enum:
                        - Automatic
                        - Advise
                        - "Off"
                        - false
                        x-kubernetes-preserve-unknown-fields: true
                      moveSessions:
                        description: |-
                          If true, Rollcall closes the sessions of a pod that hangs or lags, so that their clients reconnect to another
                          pod. Sessions are WebSockets, event streams, MQTT and NATS connections, and Redis subscriptions. They close after
                          4s, unless you change sever.after. Needs failover.handover. Absent: Rollcall treats sessions like other
                          connections. Not for heartbeat servers.
                        type: boolean
                      onErrors:
                        description: |-
                          If true, Rollcall takes a pod out of service if it answers clearly more requests with a 5xx status than the other
                          pods do. Rollcall sees the statuses of cleartext HTTP/1.x. Two more errors count if most of the pod's clients get
                          them: a 4xx other than 429, and a cleartext gRPC call that ends without any message. Absent: Rollcall only
                          reports such a pod. Not for heartbeat servers.
                        type: boolean
                      onSlowAnswers:
                        description: |-
                          If true, Rollcall moves clients away from a pod that answers clearly more slowly than the other pods. It doesn't
                          evict the slow pod. Open connections move only if you also set failover.handover. Rollcall resets none, except
                          the sessions that failover.moveSessions covers. Absent: Rollcall only reports a slow pod. Not for heartbeat
                          servers.
                        type: boolean
                      restart:
                        description: 'Makes Rollcall evict a pod that keeps hanging.
                          Absent: it evicts none.'
                        properties:
                          after:
                            description: |-
                              How long a pod must hang before Rollcall evicts it. Rollcall evicts another pod only after the last one has been
                              replaced. Disruption budgets apply. Needs failover.mode=Automatic, and controller.evictServers=true in the chart.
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
                        description: Whether and when Rollcall resets the open connections
                          of a hung pod.
                        properties:
                          after:
                            description: |-
                              The deadline: how long a pod, or one of its processes, may answer no client before Rollcall resets its
                              connections. If a Service has session affinity, a hung pod also stays in it for that long. Any value other than
                              30s also applies to sessions such as WebSockets, and to the pods of a dead node. At most 5m. Absent: 30s, or 0s
                              for heartbeat servers.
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
                              With Paced, Rollcall closes a hung pod's connections at a limited rate. That needs agent.sever.enabled=true in the
                              chart. With Off, they stay open. Absent: Paced.
                            enum:
                            - "Off"
                            - Paced
                            - false
                            x-kubernetes-preserve-unknown-fields: true
                          runningRequestsAfter:
                            description: |-
                              How long Rollcall waits before it resets a request that the hung pod has already read. It waits at least for
                              sever.after. The pod can still run such a request after the reset, and overwrite newer data. At most 1h. Absent:
                              60s for a GET or a HEAD, and other requests get no reset. Not for heartbeat servers.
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
                      or is no longer selected. Needs failover.mode=Automatic, and either failover.handover or
                      followEndpoints.closeAfter. Absent: these clients stay with the pod. Not for heartbeat servers.
                    properties:
                      closeAfter:
                        description: |-
                          Rollcall can't ask some clients to reconnect, such as those with TLS, WebSockets or a database's protocol. It
                          resets their connections this long after their pod has left the Service. At most 1h. Absent: they stay open.
                        maxLength: 68
                        type: string
                        x-kubernetes-validations:
                        - message: followEndpoints.closeAfter must be a duration from
                            0s to 1h, such as 10s
                          rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                            && duration(self) <= duration('1h')
                      disabled:
                        description: If true, turns servers.followEndpoints off, even
                          if the Service's label rollcall.dev/mode would turn it on.
                        type: boolean
                      ignoreOtherServices:
                        description: |-
                          If true, Rollcall resets the connections to a pod's own address even if another Service still routes to the pod,
                          or gives it a DNS name. A database's former primary usually has such a Service. Absent: these connections stay
                          open.
                        type: boolean
                    type: object
                  interchangeable:
                    description: |-
                      Set this to true if any pod can serve any caller. Rollcall then also moves the callers that connect to a pod's
                      own address instead of a Service. Absent: such a caller stays with its pod, which may hold its sessions or its
                      data.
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
                        description: How long a failed pod must answer in time before
                          Rollcall puts it back in service.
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
                        description: How long a pod must answer the probe late before
                          an agent reports it as slow.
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
                      The container port that clients use, by name or number. If a pod hangs, Rollcall also closes the connections to
                      the other ports that the pod's Services route to.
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
                            description: |-
                              The status codes of a good answer, or ranges of them. A code of 500 or above that isn't listed counts as a
                              failure.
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
                          The time between two health checks of a healthy pod, counting those of all agents. A pod that may have failed
                          gets up to six checks a second. Absent: every pod gets six a second.
                        maxLength: 68
                        type: string
                        x-kubernetes-validations:
                        - message: probe.interval must be a duration from 1s to 1m,
                            such as 5s
                          rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                            && duration(self) >= duration('1s') && duration(self)
                            <= duration('1m')
                      kernel:
                        description: Sends the pod no requests. Rollcall relies on
                          the socket statistics that the severer reads on the pod's
                          node.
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
                          Reads the pod's own Prometheus metrics, to tell a hung pod from a busy one. Use this probe alone, or with
                          probe.http, probe.grpc or probe.tcp.
                        properties:
                          done:
                            description: Prometheus counters that increase as the
                              pod finishes work. They must not count the probes' own
                              requests.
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
                              How long the pod may finish no work while requests wait, before it counts as hung. Choose more than its longest
                              piece of work takes. Absent: the preset's value, or 30s.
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
                              The text that the answer must contain, with the same escapes as in tcp.send. Choose text that the pod sends only
                              in answer to a request.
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
                      Spreads connections evenly across the pods, for example when a new pod starts. Absent: Off. Not for heartbeat
                      servers, which always rebalance.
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
                          With Automatic, Rollcall closes some connections of the pods that have more than their share. With Advise, it
                          only reports what it would do, in the condition Balanced. With Off, it does neither. Needs
                          agent.sever.enabled=true in the chart.
                        enum:
                        - Automatic
                        - Advise
                        - "Off"
                        - false
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                  selector:
                    description: |-
                      Selects the pods to watch, by label, in the Presence's namespace. Set either this field and servers.port, or
                      servers.service.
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
                      Rollcall watches the pods of this Service, in the Presence's namespace. Unless you set a port and a probe, Rollcall
                      uses the Service's port and the pods' readiness probe, and ignores the default probe.mqtt. If the Service has the
                      label rollcall.dev/mode=Automatic, the label's settings apply wherever the Presence sets none.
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
                    description: How many nodes or pods are Alive, or how many MQTT
                      clients are Online.
                    format: int32
                    minimum: 0
                    type: integer
                  connections:
                    description: |-
                      How many client connections the pods have. Absent for heartbeat servers, and if no severer counts the
                      connections.
                    format: int32
                    minimum: 0
                    type: integer
                  dead:
                    description: How many nodes or pods are Dead.
                    format: int32
                    minimum: 0
                    type: integer
                  members:
                    description: |-
                      How many nodes, pods or MQTT clients the Presence watches. It is the sum of counts.alive, counts.suspect,
                      counts.overloaded and counts.dead.
                    format: int32
                    minimum: 0
                    type: integer
                  overloaded:
                    description: How many pods hang or are overloaded. Absent for
                      nodes and MQTT clients.
                    format: int32
                    minimum: 0
                    type: integer
                  suspect:
                    description: |-
                      How many nodes, pods or MQTT clients may have failed. Their state is Suspect or Unknown (nodes and pods),
                      AgentDown, Isolated or Silent (nodes), or Late or Orphaned (clients).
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
                            description: |-
                              The status codes of a good answer, or ranges of them. A code of 500 or above that isn't listed counts as a
                              failure.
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
                          The time between two health checks of a healthy pod, counting those of all agents. A pod that may have failed
                          gets up to six checks a second. Absent: every pod gets six a second.
                        maxLength: 68
                        type: string
                        x-kubernetes-validations:
                        - message: probe.interval must be a duration from 1s to 1m,
                            such as 5s
                          rule: self.matches('^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$')
                            && duration(self) >= duration('1s') && duration(self)
                            <= duration('1m')
                      kernel:
                        description: Sends the pod no requests. Rollcall relies on
                          the socket statistics that the severer reads on the pod's
                          node.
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
                          Reads the pod's own Prometheus metrics, to tell a hung pod from a busy one. Use this probe alone, or with
                          probe.http, probe.grpc or probe.tcp.
                        properties:
                          done:
                            description: Prometheus counters that increase as the
                              pod finishes work. They must not count the probes' own
                              requests.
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
                              How long the pod may finish no work while requests wait, before it counts as hung. Choose more than its longest
                              piece of work takes. Absent: the preset's value, or 30s.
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
                              The text that the answer must contain, with the same escapes as in tcp.send. Choose text that the pod sends only
                              in answer to a request.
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
                          description: |-
                            Why the pod hangs: BurnsCPU, Throttled, MemoryLimit, Idle, WaitsForPeer or Unknown. Later releases may add
                            values.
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
                  What Rollcall may do about a failure. For pods, this is servers.failover.mode. For nodes, it is Taint if
                  nodes.onDead.mode is Taint, else Automatic if nodes.failover.mode is Automatic, else nodes.onDead.mode. Absent
                  for MQTT clients.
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
                    description: What clients get if a pod hangs, in a few words.
                      In the mode Advise, it shows what they would get with Automatic.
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
                    description: What clients get in a rollout, in a few words. In
                      the mode Advise, it shows what they would get with Automatic.
                    maxLength: 64
                    type: string
                required:
                - hang
                - message
                - rollout
                type: object
              reason:
                description: |-
                  The Presence's most urgent problem. If it has none: why Rollcall wouldn't act on a failure. Absent if there is
                  neither.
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
                description: 'What the Presence watches: Nodes, Servers (pods) or
                  Clients (of MQTT).'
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
