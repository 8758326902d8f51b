// Package lasthop connects to an application from inside its pod's network namespace, and from the address of a client
// that is elsewhere. So the application sees the client's address, and no packet leaves the pod.
//
// A transparent socket can have any address, but the application's answers would still travel to the real client. So
// each connection gets one routing rule, which matches only its own answers:
//
//	to CLIENT ipproto tcp sport APP_PORT dport OWN_PORT lookup 7265
//
// That table has one route, which delivers everything locally.
//
// A real connection of the client would break if it had the same ports. So this package uses only ports below 1024.
// Clients don't get those from their kernels, and NAT doesn't map higher ports to them.
//
// The package doesn't decide who may connect.
package lasthop
