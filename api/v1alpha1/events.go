package v1alpha1

// These are the reasons of the Kubernetes Events that Rollcall records. Each comment begins with the Event's type,
// and the kind of object that the Event is about.
const (
	// EventServerOverloaded (Warning on a Presence): a pod hangs, answers its probe late, fails more requests than its
	// peers, or answers its probe with errors. The message has the evidence.
	EventServerOverloaded = "ServerOverloaded"
	// EventSlowAnswers (Warning or Normal on a Presence): one pod makes its clients wait clearly longer than the other
	// pods do. The Event's type is Normal if the other pods are idle.
	EventSlowAnswers = "SlowAnswers"
	// EventServerDead (Warning on a Presence): the process or the node of a pod is gone.
	EventServerDead = "ServerDead"
	// EventServerRecovered (Normal on a Presence): a pod that had failed answers again.
	EventServerRecovered = "ServerRecovered"
	// EventOutOfService (Normal on a Pod): a Failover keeps new clients away from the pod. The pods of a failed node
	// don't get this Event.
	EventOutOfService = "OutOfService"
	// EventBackInService (Normal on a Pod): the pod gets new clients again.
	EventBackInService = "BackInService"
	// EventFailoverCreated (Warning or Normal on a Presence): the controller has created a Failover. The Event's type
	// is Warning after a failure, and Normal for rebalancing. In the mode Advise, the message says "would move".
	EventFailoverCreated = "FailoverCreated"
	// EventFailoverSucceeded (Normal on a Failover): the Failover has ended as Moved or Recovered.
	EventFailoverSucceeded = "FailoverSucceeded"
	// EventFailoverFailed (Warning on a Failover): the Failover has ended as TimedOut, NotCounted, Cancelled or Undone.
	// Clients may still wait for the pod. A Failover that has succeeded can still be undone later.
	EventFailoverFailed = "FailoverFailed"
	// EventClientsSevered (Normal on a Failover): the severer has finished closing the connections of a pod. The
	// message says how many it has closed.
	EventClientsSevered = "ClientsSevered"
	// EventClientsStay (Normal on a Presence): a pod has left a Service, for example in a rollout, but Rollcall hasn't
	// moved all its clients. Either the severer leaves some connections alone on purpose, or the pod has stopped too
	// soon. The message says why.
	EventClientsStay = "ClientsStay"
	// EventServerStays (Warning on a Presence): a failed pod stays in service, because one of its Services or
	// EndpointSlices has no other ready pod.
	EventServerStays = "ServerStays"
	// EventServerEvicted (Warning on a Presence): Rollcall has evicted a pod, because the pod had hung for the time in
	// servers.failover.restart.after.
	EventServerEvicted = "ServerEvicted"
	// EventNodeTainted (Warning on a Presence): Rollcall has given a dead node the taint rollcall.dev/unreachable.
	EventNodeTainted = "NodeTainted"
	// EventNodeUntainted (Normal on a Presence): Rollcall has removed its taint from a node.
	EventNodeUntainted = "NodeUntainted"
	// EventPodsElsewhere (Normal on a Presence): the replacements for all pods of a tainted node are ready on other
	// nodes.
	EventPodsElsewhere = "PodsElsewhere"
	// EventDuplicateClientID (Warning on a Presence): several devices use the same MQTT client ID, and disconnect
	// each other. Give each device its own ID.
	EventDuplicateClientID = "DuplicateClientID"
	// EventUnknownMode (Warning on a Service): the label rollcall.dev/mode has an unknown value, which counts as Advise.
	// Set it to Automatic, Advise or Off. A namespace with such a label gets this Event too.
	EventUnknownMode = "UnknownMode"
	// EventUnknownSpelling (Warning on a Service): one of Rollcall's labels or annotations (mode, failover or prestop)
	// is misspelt, has an unknown value, or is in the wrong place. Such a key can still turn a feature off, but never
	// turns one on. The namespace, workload or pod with that key gets this Event too.
	EventUnknownSpelling = "UnknownSpelling"
	// EventUnknownInstallation (Warning on a Service): the label rollcall.dev/installation names a namespace in which
	// Rollcall doesn't run. A namespace with such a label gets this Event instead.
	EventUnknownInstallation = "UnknownInstallation"
	// EventEditUndone (Warning on a Presence): you have edited a Presence that Rollcall maintains for a Service, and
	// Rollcall has undone the edit. The edited field gets its value from the Service's label, or from the Helm value
	// controller.derivedSettings.
	EventEditUndone = "EditUndone"
	// EventModeOverruled (Warning on a Service): the mode that this Service asks for doesn't apply, because another
	// Service or a Presence of your own gives the same pods a different mode. The message names both. If a Service
	// overrules your Presence, the Presence gets this Event.
	EventModeOverruled = "ModeOverruled"
	// EventFailoverOff (Warning on a Service): Rollcall only records what it would do for this Service. The reason is
	// the label rollcall.dev/failover=Off, on the namespace or on a Service of the same pods.
	EventFailoverOff = "FailoverOff"
	// EventTooManyPresences (Warning on a Service): Rollcall creates no Presence for this Service, because the
	// installation has reached its limit of Presences. Only one Service of each namespace gets this Event.
	EventTooManyPresences = "TooManyPresences"
)
