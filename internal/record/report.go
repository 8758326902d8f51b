package record

import (
	"strings"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Observation is the latest report of one observer about one server. Its key in etcd contains the names of
// both.
type Observation struct {
	wire.Observation `snapshot:"Observation"`
	Node             string `json:"node"`
	Zone             string `json:"zone,omitempty"`
	BootTime         int64  `json:"boot"`
	Seq              int64  `json:"seq"`
	HealthPenalty    int    `json:"health,omitempty"`
}

// Suspicion is the latest report of one agent about another node. Its key in etcd contains the names of both
// nodes.
type Suspicion struct {
	wire.Suspicion `snapshot:"Suspicion"`
	Zone           string `json:"zone,omitempty"`
	BootTime       int64  `json:"boot"`
	Seq            int64  `json:"seq"`
	HealthPenalty  int    `json:"health,omitempty"`
}

// ObservationKey names an observer and the server that it reports on.
type ObservationKey struct {
	Server   string `json:"Server"`
	Observer string `json:"Observer"`
}

// MarshalText implements encoding.TextMarshaler, for JSON objects with such keys.
func (k ObservationKey) MarshalText() ([]byte, error) {
	return []byte(k.Server + " " + k.Observer), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *ObservationKey) UnmarshalText(text []byte) error {
	k.Server, k.Observer, _ = strings.Cut(string(text), " ")
	return nil
}

// SuspicionKey names a node, and the node whose agent reports on it.
type SuspicionKey struct {
	Node     string `json:"Node"`
	Reporter string `json:"Reporter"`
}

// MarshalText implements encoding.TextMarshaler, for JSON objects with such keys.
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

// ServerObserver returns the name under which a server ("namespace/pod") reports on others.
func ServerObserver(server string) string {
	return serverObserverPrefix + strings.ReplaceAll(server, "/", ":")
}

// ControllerObserver returns the name under which a controller reports. id is the controller's
// ID in the leader election.
func ControllerObserver(id string) string { return controllerObserverPrefix + id }

// ParseServerObserver is the inverse of ServerObserver. It returns false if the observer isn't a server.
func ParseServerObserver(observer string) (string, bool) {
	server, ok := strings.CutPrefix(observer, serverObserverPrefix)
	return strings.ReplaceAll(server, ":", "/"), ok
}
