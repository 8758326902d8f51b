// Package policy decides when a pod of an ordinary Service has failed, and which of its connections may be closed.
// docs/policy.md states the same rules for users. The package has no clock and no I/O.
//
// Read it in this order:
//
//   - conn.go says what the kernel's counters show about one connection.
//   - meter.go follows the connections of a port, and notes when the server last worked for a client.
//   - waits.go sums that up for the controller.
//   - compare.go compares a pod with its peers.
//   - patience.go learns how long the stalls of a Service last.
//   - trial.go undoes a diversion that makes the peers worse.
//   - closing.go chooses the connections to close.
//
// Package verdict counts the probes, which are the second source. Package plan applies the limits of a Presence.
package policy
