// Package backend finds a hang behind a proxy in the same pod, such as nginx in front of PHP-FPM. The proxy reads each
// request, often answers the probes itself, and sends a 504 in the end. So the pod's own port shows an application that
// works.
//
// A backend is any program that listens in the pod, on TCP or on a Unix socket. Most backends have nothing to do with
// clients: a log shipper may leave data unread for hours. So a connection to a backend counts only if it is paired with
// a client's request that still waits, and only while the pod answers few other requests.
//
// A Watch has two findings:
//
//   - Clients wait for a backend, which may have read their requests. The pod's errors are then no work.
//   - The backend doesn't take their requests either. Package meter decides that, by the rules for any application.
//
// These are the known limits:
//
//   - A backend that gets all requests on one connection, or on open connections to a Unix socket, shows no unread
//     requests. Its pod fails only by its silence, after 8 s.
//   - On an HTTP/2 connection, and to a client with the node's address, a proxy's error can still restart the deadline.
//   - For pileMemory after as many requests have waited, a stall must first outlast the pod's longest usual silence.
//   - A sidecar that has just hung can look like a backend. That takes a quiet pod, two long requests, and a call to the
//     sidecar with each. On a Unix socket, older calls count too. The pod leaves its Services until it answers, and the
//     Watch then ignores this hang.
//
// List does the I/O. A Watch has no clock and no I/O, and asks for a listing only if more requests wait than usual, or
// if they wait for longer.
package backend
