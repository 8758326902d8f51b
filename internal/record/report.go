package record

import (
	"strings"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Observation is the latest report of one observer about one pod. Its key in etcd contains the names of
// both.
type Observation struct {
	wire.Observation
	Node                   string `json:"node"`
	Zone                   string `json:"zone,omitempty"`
	ObserverBootTime       int64  `json:"boot"`
	Seq                    int64  `json:"seq"`
	ObserverUnhealthyScore int    `json:"health,omitempty"`
}

// Suspicion is the latest report of one agent about another node. Its key in etcd contains the names of both
// nodes.
type Suspicion struct {
	wire.Suspicion
	Zone                   string `json:"zone,omitempty"`
	ReporterBootTime       int64  `json:"boot"`
	Seq                    int64  `json:"seq"`
	ReporterUnhealthyScore int    `json:"health,omitempty"`
}

// ObservationKey names an observer and the pod that it reports on.
type ObservationKey struct {
	Pod      string `json:"Server"`
	Observer string `json:"Observer"`
}

// MarshalText implements encoding.TextMarshaler, so that an ObservationKey can be a key in a JSON object.
func (k ObservationKey) MarshalText() ([]byte, error) {
	return []byte(k.Pod + " " + k.Observer), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *ObservationKey) UnmarshalText(text []byte) error {
	k.Pod, k.Observer, _ = strings.Cut(string(text), " ")
	return nil
}

// SuspicionKey names a node, and the node whose agent reports on it.
type SuspicionKey struct {
	Node     string `json:"Node"`
	Reporter string `json:"Reporter"`
}

// MarshalText implements encoding.TextMarshaler, so that a SuspicionKey can be a key in a JSON object.
func (k SuspicionKey) MarshalText() ([]byte, error) { return []byte(k.Node + " " + k.Reporter), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *SuspicionKey) UnmarshalText(text []byte) error {
	k.Node, k.Reporter, _ = strings.Cut(string(text), " ")
	return nil
}

// Prefixes for the names of observers that aren't agents. They can't clash with an agent's name, because a
// node name has no colon.
const (
	serverObserverPrefix     = "server:"
	controllerObserverPrefix = "controller:"
)

// ServerObserverName returns the name under which a server ("namespace/pod") reports on others.
func ServerObserverName(server string) string {
	return serverObserverPrefix + strings.ReplaceAll(server, "/", ":")
}

// ControllerObserverName returns the name under which a controller reports. id is the controller's
// ID in the leader election.
func ControllerObserverName(id string) string { return controllerObserverPrefix + id }

// ParseServerObserverName is the inverse of ServerObserverName. It returns false if the observer isn't a server.
func ParseServerObserverName(observer string) (string, bool) {
	server, ok := strings.CutPrefix(observer, serverObserverPrefix)
	return strings.ReplaceAll(server, ":", "/"), ok
}
