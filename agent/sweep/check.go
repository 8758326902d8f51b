package sweep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// errNoNodeConntrack wraps every reason why the node's conntrack table can't be read.
var errNoNodeConntrack = errors.New("connections through Services can't be found")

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
// a failed node's pods. It lists no connections.
func (s *Sweeper) checkPrerequisites(ctx context.Context) error {
	node, table, nodeErr := s.openNodeNetwork()
	if nodeErr == nil {
		nodeErr = errors.Join(node.Close(), table.Close())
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
