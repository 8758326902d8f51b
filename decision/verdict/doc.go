// Package verdict decides which pods and nodes have failed. It has no clock, no random
// numbers, no I/O and no logging: the caller passes the evidence, the last verdicts and the time, and
// gets the new verdicts and the time of the next judgement. So every judgement can be simulated,
// replayed and explained.
//
// An observer is an agent that probes a pod. A reporter is an agent that exchanges gossip with a
// node. An incarnation is one start of an application's process. A vote is an observer's report that counts
// toward a verdict. A pod is either a heartbeat server, or belongs to a user's Service.
//
// heartbeat_servers.go and service_pods.go each have the steps for one kind of pod. These are their rules:
//
//   - An Overloaded or Dead pod keeps this state until it has recovered. The controller acts on
//     the state only while the present evidence proves it (Verdict.FailureProven).
//   - Observers confirm each other only if they are in different failure domains. Zones are the
//     failure domains. If all observers of a pod are in one zone, the failure domains are their
//     machines.
//   - If observers are refused a connection, the process is gone. If all of them are in one failure
//     domain, another kind of evidence must confirm it. If the kernel shows that a Service's pod listens and
//     reads, the refusals prove nothing (see blocked.go).
//   - A pod that observers can't reach needs more evidence to be Dead: its lease or its node is gone, and no
//     observer gets any answer. For a Service's pod, it is also enough that the observers reach its peers.
//   - A pod is Overloaded only after its present incarnation has answered an observer. A
//     controller that has just started assumes that it has.
//   - If a Service's pod has never answered an observer, missing answers to this observer aren't evidence.
//     The probe may be wrong for this application.
//   - If a severer measures how long clients wait, package policy can overrule the probes. It can keep a pod
//     with late probes in service, and detect a failure although the probes pass.
//   - The agent on the node of a Service's pod observes it only if fewer than two agents on other nodes can.
//   - A pod that fails again and again stays out of service for some time (see penalty.go). Short
//     stalls of a Service's pod don't count.
//   - If a pod gets no probes, its kernel alone decides (see kernel_only.go).
//
// Some evidence proves nothing alone, but confirms what observers in one failure domain report:
//
//   - The pod's kernel shows that the process doesn't accept connections or read data. If the
//     agent on the pod's own node is the only observer, the kernel can also confirm that a probe got
//     no answer, or that nothing listens.
//   - The pod's own metrics show that it has stalled. This counts if the agent on the pod's node is
//     the only observer, and the severer on that node sends reports.
//   - The server reports that its own work queue delays requests for longer than the time allowed.
//   - Clients leave the pod because its answers are late.
//   - The pod can't run, for example because its CPU is throttled. This is ignored if most observers
//     get answers in half of the time allowed, or if most pods have this problem: then the load
//     is the cause.
//   - The server's lease in etcd has expired. This is ignored if most observers get answers in time,
//     while etcd is down, and until etcd has been back for StoreOutageLimit.
//   - Clients report that their connection broke. This only confirms refused connections.
//
// Rules for all reports:
//
//   - A report about another incarnation is ignored, whether that is older or newer.
//   - Reports of an agent count once the agent has run for ObserverWarmup.
//   - All times are from the clock of the controller, because other clocks can be wrong.
//
// A node is Dead only if no other part of the cluster gets a sign of life from its agent or its
// machine, and a heartbeat server reports that the agent's heartbeats have stopped. If the node was
// retiring, that is no failure, and it has Left.
//
// If too many members fail at once, Brake stops failover. It counts a Suspect pod as healthy while
// most observers get answers. It ignores pods that start or terminate. The pods of a failed node
// count as one, because the cause is known. unresponsive.go and lost_minority.go say which failovers go on
// despite the brake.
package verdict
