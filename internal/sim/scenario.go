package sim

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/plan"
)

// Scenario describes a cluster, the faults in it, and the expected results. ParseScenario reads it from
// text:
//
//	# A server is suspended.
//	world servers=10 nodes=12 zones=3 clients=10000 interval=10s
//	repeat 20
//	10s~1s stop server-3 for=20s
//	end 60s
//	expect verdict.p99 <= 2s
type Scenario struct {
	// Title is the first comment.
	Title   string
	Cluster ClusterConfig
	Steps   []FaultStep
	// Duration is how long a run lasts. RunCount is the number of runs, each with a seed of its own.
	Duration time.Duration
	RunCount int
	// Limits are the expected results.
	Limits []FigureLimit
	// KnownMisses has the reasons why figures are known to exceed their limits, by figure.
	KnownMisses map[string]string
	// SkipBaselines means that Run doesn't compare Rollcall with other detectors here.
	SkipBaselines bool
}

// ClusterConfig describes the cluster.
type ClusterConfig struct {
	Servers, Nodes, Zones, Clients, Controllers int
	// Capacity is the number of clients for which a server is sized. 0 means three times its share.
	Capacity int
	// Processors is how many processors everything shares, as in the demo. 0 means that CPU time is
	// unlimited.
	Processors int
	// ReportThrottling means that severers report servers that their CPU limit throttles.
	ReportThrottling bool
	// HeartbeatInterval is the time between two heartbeats of a client. The client leaves its server when MaxMisses
	// answers in a row take longer than AckTimeout.
	HeartbeatInterval, AckTimeout time.Duration
	MaxMisses                     int
	// Grace is spec.clients.grace in the clients' Presence.
	Grace time.Duration
	// AnswerTime is overload.answerTime in the servers' Presence. Mode and MoveRate are failover.mode and
	// failover.clientsPerSecond there.
	AnswerTime time.Duration
	Mode       plan.Mode
	MoveRate   float64
}

// FaultStep is one fault. Its text is "10s~1s stop server-3 for=20s".
type FaultStep struct {
	// The step happens at a random time between At and At+Jitter.
	At, Jitter time.Duration
	Verb       string
	Subject    string
	Args       map[string]string
}

// FigureLimit is the expected value of one figure.
type FigureLimit struct {
	Figure string
	Op     string // "<=", ">=", "=", or "~" for approximately
	Value  float64
	Text   string // the limit as written in the scenario
}

// With "~", a figure may differ from the expected value by 20 %, or by 0.1 if that is more.
const (
	approxRelTolerance = 0.2
	approxAbsTolerance = 0.1
)

// Holds reports whether a figure has the expected value.
func (l FigureLimit) Holds(v float64) bool {
	switch l.Op {
	case "~":
		return math.Abs(v-l.Value) <= max(approxRelTolerance*l.Value, approxAbsTolerance)
	case "<=":
		return v <= l.Value
	case ">=":
		return v >= l.Value
	}
	return v == l.Value
}

// DefaultClusterConfig is the cluster of a scenario that sets nothing.
func DefaultClusterConfig() ClusterConfig {
	return ClusterConfig{
		Servers: 3, Nodes: 5, Zones: 3, Clients: 2000, Controllers: 1,
		HeartbeatInterval: 5 * time.Second, AckTimeout: time.Second, MaxMisses: 1, Grace: 5 * time.Second,
		AnswerTime: 500 * time.Millisecond, Mode: plan.ModeAutomatic, MoveRate: plan.DefaultMoveRate,
	}
}

func (s *ClusterConfig) validate() error {
	for _, n := range []struct {
		name               string
		value, least, most int
	}{
		{"servers", s.Servers, 1, 1000}, {"nodes", s.Nodes, 1, 5000}, {"zones", s.Zones, 1, s.Nodes},
		{"clients", s.Clients, 0, 200_000}, {"controllers", s.Controllers, 1, 5}, {"misses", s.MaxMisses, 1, 10},
		{"processors", s.Processors, 0, 1024}, {"capacity", s.Capacity, 0, 1_000_000},
	} {
		if n.value < n.least || n.value > n.most {
			return fmt.Errorf("%s=%d is not between %d and %d", n.name, n.value, n.least, n.most)
		}
	}
	for name, d := range map[string]time.Duration{"interval": s.HeartbeatInterval, "ack": s.AckTimeout, "answerTime": s.AnswerTime} {
		if d < 10*time.Millisecond {
			return fmt.Errorf("%s=%v is less than 10ms", name, d)
		}
	}
	if s.Grace < 0 {
		return fmt.Errorf("grace=%v is negative", s.Grace)
	}
	if !slices.Contains([]plan.Mode{plan.ModeAutomatic, plan.ModeAdvise, plan.ModeOff}, s.Mode) {
		return fmt.Errorf("mode=%s is not Automatic, Advise or Off", s.Mode)
	}
	if s.Capacity == 0 {
		s.Capacity = max(10, 3*(s.Clients+2*s.Nodes)/s.Servers)
	}
	return nil
}

// String returns the step as in a scenario.
func (s FaultStep) String() string {
	at := s.At.String()
	if s.Jitter > 0 {
		at += "~" + s.Jitter.String()
	}
	parts := []string{at, s.Verb}
	if s.Subject != "" {
		parts = append(parts, s.Subject)
	}
	var args []string
	for k, v := range s.Args {
		args = append(args, k+"="+v)
	}
	slices.Sort(args)
	return strings.Join(append(parts, args...), " ")
}
