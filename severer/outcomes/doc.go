// Package outcomes counts how each request to a pod ends: with an answer, with a 5xx status, abandoned by its client,
// or dropped by the application.
//
// An eBPF socket filter on the pod's interface, "the program", does the counting (see bpf/outcomes.c). It changes no
// packet, copies none, and ends with this process. When it can't tell what has happened to a request, it counts no
// failure.
//
// The program is a socket filter, and not a program for traffic control. On the hook tcx, it slowed nginx down just as
// much in a benchmark, and tcx needs Linux 6.6. On the older hook of tc, it would stay attached after this process has
// ended.
//
// The program also knows where the frames of HTTP/2 end, and which calls are open. Package handover relies on that.
//
// A Counter loads the program, and a Tap reads the Counts of one pod. A Window sums up the requests that have ended,
// and a Silence follows those that wait. Package policy decides whether the pod has failed. README.md lists the
// requests that the program misses or miscounts.
package outcomes
