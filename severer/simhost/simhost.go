// Package simhost defines how a simulator runs the real sampler and severer: see sampler.Simulate and
// sever.Simulate. They then start no goroutine and do no I/O, so the same inputs lead to the same decisions.
// The package has no model of its own: that is in test/sim/services.
package simhost

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/cgroup"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// Host is a simulated node. All fields are needed.
type Host struct {
	Node         string
	Installation v1alpha1.Installation
	Source       *timing.Source
	Kernel       Kernel
	Handover     Handover
	// Service is the address to which all clients connect.
	Service netip.AddrPort
	// Collector receives the sampler's observations.
	Collector *report.Collector
	// WriteStatus writes the severer's part of a Failover's status.
	WriteStatus func(*v1alpha1.Failover, v1alpha1.Severed, metav1.Condition)
	Logger      *slog.Logger
}

// Kernel shows the pods of a node. InNamespace and ReadThreads are those of hungprocess.NodeProcesses.
type Kernel interface {
	// Enter returns the network namespace with these addresses, or sockets.ErrNoNamespace.
	Enter(addresses []netip.Addr) (Namespace, error)
	OpenCgroups(pod types.UID) (Cgroups, error)
	InNamespace(inode uint64) hungprocess.Processes
	ReadThreads(namespaceInode uint64, maxListAge time.Duration) ([]hungprocess.ProcessThreads, error)
}

// Cgroups are those of a pod. The methods are those of cgroup.PodReader.
type Cgroups interface {
	ReadPressure(now time.Time, window time.Duration) (cgroup.Pressure, error)
	CPULoadPercent() int
	Close()
}

// Namespace is the network namespace of a pod. Its methods are those of sockets.DiagConn and handover.Discarder.
type Namespace interface {
	podconns.Namespace
	NamespaceInode() (uint64, error)
	Refresh(ctx context.Context, connections []sockets.Socket, visit func(sockets.Socket)) error
	CountInUse() (int, error)
	// CountRequests is outcomes.Counter.Watch. It must leave the agents' probes out.
	CountRequests(outcomes.Target) (outcomes.Tap, error)
	Destroy(ctx context.Context, s sockets.Socket) error
	CanDiscard() bool
	Peek(sockets.Socket) []byte
	Discard(ctx context.Context, pod types.UID, s sockets.Socket) error
	Close() error
}

// Handover takes connections from the pods of a node. Its methods are those of handover.Node. The Kernel must not list
// a connection that was taken.
type Handover interface {
	Round(context.Context, handover.Order) (int, error)
	Drain(context.Context, handover.Order, []sockets.Socket) ([]uint64, error)
	Refuse(ctx context.Context, o handover.Order, s sockets.Socket, mayFail bool) (bool, error)
	Prospect(types.UID, sockets.Socket) handover.Prospect
	Protocol(types.UID, sockets.Socket) handover.Protocol
	OpenRequests(types.UID, sockets.Socket) handover.OpenRequests
	CallerOf(types.UID, sockets.Socket) handover.Caller
	Session(types.UID, sockets.Socket) session.Kind
	StopCounting(sockets.Socket)
	Problem(types.UID) error
	HasSuspects(types.UID) bool
	DequeuedAt(types.UID) time.Time
	SuspendedAt(types.UID) time.Time
}

// Stepper is a program that runs only when it is called.
type Stepper interface {
	// Step does the work that is due, and returns when to call Step next. Zero means never. Also call Step after each
	// call of another method of the Sampler or Severer.
	Step(ctx context.Context) time.Time
}

// Sampler is the part of the severer that scans the sockets of a Host's pods, and reports how long clients wait.
type Sampler interface {
	Stepper
	// ReadAPI reads the objects of the Kubernetes API again.
	ReadAPI(ctx context.Context) error
	History
}

// Severer is the severer of a Host.
type Severer interface {
	Stepper
	// Follow receives the current state of a Failover. Forget receives a deleted Failover.
	Follow(*v1alpha1.Failover)
	Forget(*v1alpha1.Failover)
	// FollowService receives the current state of the only Service.
	FollowService(*corev1.Service, *discoveryv1.EndpointSlice)
}

// History has the methods of sever.History, which explains them.
type History interface {
	WorkedAt(pod types.UID) time.Time
	SilentSince(pod types.UID) time.Time
	AnsweredAt(pod types.UID, port uint16, now time.Time) time.Time
	BackendWait(pod types.UID, port uint16) (workedAt time.Time, isCurrent, isAwaited bool)
	ScanSessions(pod types.UID, port uint16) policy.SessionScan
}
