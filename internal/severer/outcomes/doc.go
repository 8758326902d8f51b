// Package outcomes counts how each request to a pod ends: with an answer, with a 5xx status, abandoned by its
// client, or dropped by the server.
//
// An eBPF socket filter on the pod's interface does the counting (see bpf/outcomes.c). It changes no packet, copies
// none, and ends with this process. When it can't tell what has happened to a request, it counts no failure.
//
// Under wrk, the same program cost nginx as much on the hook tcx. That needs Linux 6.6, and the older hook of tc
// would outlast this process.
//
// The program also knows where the frames of HTTP/2 end, and which calls are open. Package handover relies on that.
//
// A Counter loads the program, and a Tap reads the Counts of one pod. A Window sums up the requests that have ended,
// and a Silence follows those that wait. Package policy decides whether the pod has failed.
package outcomes
