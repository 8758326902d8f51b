package sweep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// errNoNodeConntrack wraps every reason why the node's conntrack table can't be read.
var errNoNodeConntrack = errors.New("connections through Services can't be found")

// bypassedConntrackError says that the connections to a Service don't appear in the conntrack table.
func bypassedConntrackError(clusterIP netip.Addr) error {
	return fmt.Errorf("%w: the network plugin routes those to %v without conntrack. With Cilium, set socketLB.enabled=true and socketLB.hostNamespaceOnly=false", errNoNodeConntrack, clusterIP)
}

// openNodeNetwork opens the node's own network namespace and its conntrack table. The caller closes both.
func (s *Sweeper) openNodeNetwork() (*os.File, *sockets.Conntrack, error) {
	if s.cfg.NodeNetnsPath == "" {
		return nil, nil, fmt.Errorf("%w: set the Helm value agent.sever.nodeNamespaces to /proc/1/ns", errNoNodeConntrack)
	}
	node, err := sockets.OpenNamespace(s.cfg.NodeNetnsPath)
	if errors.Is(err, sockets.ErrNotPermitted) {
		return nil, nil, fmt.Errorf("%w: opening the node's network namespace needs CAP_SYS_PTRACE, and SELinux or AppArmor must allow it", errNoNodeConntrack)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", errNoNodeConntrack, err)
	}
	table, err := sockets.OpenConntrack(node)
	if err != nil {
		_ = node.Close() // ignore the error, because nothing was written to the file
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
		return cmp.Or(conn.CanDestroy(), conn.Close())
	})
	if err == nil && !entered { // an empty directory must be the wrong one, because at least the severer's own pod has a network namespace
		err = fmt.Errorf("%s has no network namespaces: set the Helm value agent.sever.networkNamespaces to where the container runtime keeps them", s.cfg.Namespaces)
	}
	return cmp.Or(err, nodeErr)
}

// checkServiceRouting checks that the conntrack table shows where connections through Services lead. Its sample is
// this process's own connection to the API server. There is none to find if the network plugin connects sockets
// straight to pods, and sweeps work then too.
func (s *Sweeper) checkServiceRouting(ctx context.Context, table *sockets.Conntrack) error {
	clusterIP := s.cfg.APIServerClusterIP
	if s.servicesUseConntrack || !clusterIP.IsValid() {
		return nil
	}
	own, err := sockets.Open(nil)
	if err != nil {
		return err
	}
	isConnected := false
	err = own.List(ctx, sockets.Query{States: []sockets.State{sockets.Established}, Families: own.FamiliesInUse()}, func(socket sockets.Socket) error {
		isConnected = isConnected || socket.Remote.Addr() == clusterIP
		return nil
	})
	if err := cmp.Or(err, own.Close()); err != nil || !isConnected {
		return err
	}
	err = table.List(func(flow sockets.ConntrackEntry) {
		s.servicesUseConntrack = s.servicesUseConntrack || flow.Destination.Addr() == clusterIP && flow.Backend != flow.Destination
	})
	if err == nil && !s.servicesUseConntrack {
		return bypassedConntrackError(clusterIP)
	}
	return err
}

// reportWithError returns the report with Problem and Detail set from err. A nil err changes nothing.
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
