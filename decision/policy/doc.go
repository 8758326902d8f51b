// Package policy decides when a pod of an ordinary Service has failed, when it leaves the Service, and which of its
// connections may be closed. docs/policy.md states that for users, and README.md lists the known blind spots.
// The package has no clock and no I/O.
//
//   - judge.go finds the failures that probes miss, and excuses failed probes if the pod's clients don't suffer.
//   - service.go sums up all pods, and compares the waiting clients of one with those of its peers.
//   - failures.go says which requests count as failed, and comparison.go compares them.
//   - outlier.go fails a pod if its requests fail clearly more often than those of its peers.
//   - obstacle.go says why such a pod stays in service.
//   - revision.go keeps the pods of a bad new revision in service, so that a release gate sees their errors.
//   - slow.go finds a pod that makes its clients wait clearly longer, and surplus.go whether its load is the cause.
//   - few_clients.go judges a pod with one client, or with idle peers, by moving its clients as an experiment.
//   - wait_history.go remembers how long clients used to wait.
//   - experience.go says whether a move has made clients worse off, and backoff.go how long the next one then waits.
//   - load.go estimates each pod's load, and whether the peers could serve more clients.
//   - tally.go has the statistics for these comparisons.
//   - deadline.go says how long Rollcall waits before it does what can fail a request.
//   - repeated_stalls.go keeps the pods of a Service in service if they stall all the time.
//   - closing.go chooses the connections to close, and process.go does so for one hung process.
//   - sessions.go says when WebSockets and other sessions leave their pod.
//   - handover.go chooses the pod that receives the unread requests of hung pods.
//   - dependency.go keeps the clients on a pod that waits for a dependency that its peers use too.
//   - stale_gauges.go tells an idle pod from a hung one, if their metrics look the same.
//   - restart.go says when a restart wouldn't help.
//
// The severer measures: package outcomes counts the requests, and package meter follows the sockets.
//
// The callers collect the evidence, and keep the safeguards:
//
//   - Package verdict decides when the agents' probes prove a failure or a recovery, as it does for heartbeat
//     pods. It also has the brake.
//   - Packages assess and plan apply the settings and limits of a Presence, and choose the pod to restart.
//   - Package hungprocess finds out which connections wait for which process, and whether another could serve them.
package policy
