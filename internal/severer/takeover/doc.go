// Package takeover takes a TCP connection from another process, without a sign to the peer. That process may wake
// at any moment. Then either it gets the unread bytes, or the caller does. It can also pause that process, and add bytes
// to what it sends.
//
// The package needs Linux 5.6, the node's PID namespace, and the capabilities NET_ADMIN, NET_BIND_SERVICE, NET_RAW
// and SYS_PTRACE. It doesn't decide which connections to take.
package takeover
