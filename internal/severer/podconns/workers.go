package podconns

import (
	"context"
	"errors"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// UnixNamespace is a Namespace that also shows its Unix sockets.
type UnixNamespace interface {
	Namespace
	UnixServers() (map[string]sockets.UnixServer, error)
}

// CountBusyWorkers returns how many requests the servers behind a proxy in the pod have begun, such as PHP-FPM behind
// nginx. Only a server with connections in its accept queue counts, because others may read on in a deadlock.
//
// After an error, it still returns what it could count.
func CountBusyWorkers(ctx context.Context, ns UnixNamespace, pod Pod) (int, error) {
	busy, tcpErr := countBusyTCPWorkers(ctx, ns, pod)
	servers, unixErr := ns.UnixServers()
	for _, s := range servers {
		if s.Queued > 0 {
			busy += s.Accepted // a Unix socket has no counters that tell a request from an idle connection
		}
	}
	return busy, errors.Join(tcpErr, unixErr)
}

func countBusyTCPWorkers(ctx context.Context, ns Namespace, pod Pod) (busy int, err error) {
	hasQueue := map[uint16]bool{}
	err = ns.List(ctx, sockets.Query{States: []sockets.State{sockets.Listen}}, func(s sockets.Socket) error {
		if s.Local.Port() != pod.Port && s.AcceptQueue().Length > 0 {
			hasQueue[s.Local.Port()] = true
		}
		return nil
	})
	if err != nil || len(hasQueue) == 0 {
		return 0, err
	}
	err = ns.List(ctx, sockets.Query{WithTCPInfo: true}, func(s sockets.Socket) error {
		if hasQueue[s.Local.Port()] && pod.isOwnAddress(s.Remote.Addr()) && Counters(s).State().IsBegun() {
			busy++
		}
		return nil
	})
	return busy, err
}
