package sweep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/cilium"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// errNoNodeConntrack wraps every reason why the node's conntrack table can't be read.
var errNoNodeConntrack = errors.New("connections through Services can't be found")

// bypassedConntrackError says that the connections to a Service appear in no table that the sweeper knows. ciliumErr is
// why the sweeper can't read Cilium's maps, or nil.
func bypassedConntrackError(clusterIP netip.Addr, ciliumErr error) error {
	cause := ""
	if ciliumErr != nil {
		cause = fmt.Sprintf(" (%v)", ciliumErr)
	}
	return fmt.Errorf("%w: the network plugin routes those to %v without conntrack%s. With Cilium, set socketLB.enabled=true and socketLB.hostNamespaceOnly=false", errNoNodeConntrack, clusterIP, cause)
}

// openNodeNetwork opens the node's own network namespace and its conntrack table. The caller closes both.
func (s *Sweeper) openNodeNetwork() (*os.File, *sockets.Conntrack, error) {
	node, table, err := sockets.OpenNodeNetwork(s.cfg.NodeNetnsPath)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", errNoNodeConntrack, err)
	}
	return node, table, nil
}

// checkPrerequisites checks that this process has the permissions and kernel features to close connections to
// a failed node's pods.
func (s *Sweeper) checkPrerequisites(ctx context.Context) error {
	node, table, nodeErr := s.openNodeNetwork()
	if nodeErr == nil {
		nodeErr = errors.Join(s.checkServiceRouting(ctx, table), node.Close(), table.Close())
	}
	entered := false
	err := sockets.ForEachNamespace(ctx, s.cfg.Namespaces, func(ns *os.File) error {
		if entered {
			return nil
		}
		entered = true
		conn, err := sockets.Open(ns)
		if err != nil {
			return err
		}
		s.cfg.Handover.AllowResets(conn)
		return cmp.Or(conn.CheckDestroySupport(), conn.Close())
	})
	// An empty directory must be the wrong one, because at least the severer's own pod has a network namespace.
	if err == nil && !entered {
		err = fmt.Errorf("%s has no network namespaces: set the Helm value agent.sever.networkNamespaces to where the container runtime keeps them", s.cfg.Namespaces)
	}
	return cmp.Or(err, nodeErr)
}

// checkServiceRouting checks that the conntrack table or Cilium shows to which pod a connection through a Service goes.
// As a sample, it uses this process's own connection to the cluster IP of the API server. If the network plugin
// connects sockets straight to pods, no socket has that address. The check then passes, because a sweep needs no table
// to find such sockets.
func (s *Sweeper) checkServiceRouting(ctx context.Context, table *sockets.Conntrack) error {
	clusterIP := s.cfg.APIServerClusterIP
	if s.canSeeServiceBackends || !clusterIP.IsValid() {
		return nil
	}
	own, err := sockets.Open(nil)
	if err != nil {
		return err
	}
	var ownAddresses []netip.AddrPort
	err = own.List(ctx, sockets.Query{States: []sockets.State{sockets.Established}, Families: own.FamiliesInUse()}, func(socket sockets.Socket) error {
		if socket.Remote.Addr() == clusterIP {
			ownAddresses = append(ownAddresses, socket.Local)
		}
		return nil
	})
	if err := cmp.Or(err, own.Close()); err != nil || len(ownAddresses) == 0 {
		return err
	}
	err = table.List(func(flow sockets.ConntrackEntry) {
		s.canSeeServiceBackends = s.canSeeServiceBackends || flow.Destination.Addr() == clusterIP && flow.Backend != flow.Destination
	})
	if err != nil || s.canSeeServiceBackends {
		return err
	}
	found, err := cilium.FindRoutes(s.cfg.NodeRoot, func(client, _ netip.AddrPort) bool { return slices.Contains(ownAddresses, client) })
	s.canSeeServiceBackends = slices.ContainsFunc(found.Routes, func(r cilium.Route) bool { return r.Service.Addr() == clusterIP })
	if !s.canSeeServiceBackends {
		return bypassedConntrackError(clusterIP, err)
	}
	return nil
}

// reportWithError returns the report with SweepFailureReason and Detail set from err. A nil err changes nothing.
func reportWithError(s wire.SweepReport, err error) wire.SweepReport {
	switch {
	case err == nil:
		return s
	case errors.Is(err, errNoNodeConntrack):
		s.SweepFailureReason = v1alpha1.ReasonNoConntrack
	case errors.Is(err, sockets.ErrDestroyUnsupported):
		s.SweepFailureReason = v1alpha1.ReasonCannotClose
	default:
		s.SweepFailureReason = v1alpha1.ReasonKernelBlind
	}
	s.Detail = err.Error()
	return s
}
