// Package busy checks that running clients stay online while all heartbeat servers are late, and that dead
// clients still go offline. It runs a whole installation with TLS, and makes the servers late by stopping and
// resuming their processes, as a kernel does with processes that compete for too little CPU time.
//
// `make measure NAME=busy` runs it. To test another commit, build its cmd/rollcall and pass the file:
//
//	make measure NAME=busy ARGS="-rollcall /path/to/rollcall"
package busy
