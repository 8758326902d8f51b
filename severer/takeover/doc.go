// Package takeover takes a TCP connection from another process, the application, without the client noticing. The
// application may wake at any moment. Each unread byte then goes either to the application or to the caller of Take,
// never to both. The package can also suspend the application, add bytes to what it sends, and reset a
// connection through its socket. A Splice leaves the connection with the application, and only leads its bytes through
// the caller.
//
// The caller may stop or die at any moment, too. The application then works again within 2 s, and loses at most the
// connections that the caller was taking.
//
// The package needs Linux 5.6, the node's PID namespace, and the capabilities NET_ADMIN, NET_BIND_SERVICE, NET_RAW and
// SYS_PTRACE. It doesn't decide which connections to take.
package takeover
