package heartbeats

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/plan"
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
	// Title is the first comment line of the scenario file.
	Title   string
	Cluster ClusterConfig
	Steps   []FaultStep
	// Duration is how long a run lasts. RunCount is the number of runs, each with a seed of its own.
	Duration time.Duration
	RunCount int
	// Limits are the expected results.
	Limits []MetricLimit
	// KnownIssuesByMetric maps each metric that is known to violate its limit to the reason.
	KnownIssuesByMetric map[string]string
}

// ClusterConfig describes the cluster.
type ClusterConfig struct {
	Servers, Nodes, Zones, Clients, Controllers int
	// MaxClientsPerServer is the number of clients for which a server is sized. 0 means three times the mean
	// number of clients per server.
	MaxClientsPerServer int
	// SharedCPUCount is the number of processors that all processes share, as they do in the demo. 0 means
	// that CPU time is unlimited.
	SharedCPUCount int
	// TLS makes each new connection wait for a handshake, which takes the server's CPU time.
	TLS bool
	// ReportCPUThrottling enables reports to the controller about servers that are throttled by their CPU
	// limit.
	ReportCPUThrottling bool
	// HeartbeatInterval is the time between two heartbeats of a client. The client leaves its server when MaxMissedAcks
	// answers in a row take longer than AckTimeout.
	HeartbeatInterval, AckTimeout time.Duration
	MaxMissedAcks                 int
	// KeepLateConnections makes clients keep their connection until another server has accepted them, as the Go
	// SDK does. Otherwise they hang up first, as other MQTT libraries do.
	KeepLateConnections bool
	// ClientOfflineGrace is spec.clients.grace in the clients' Presence.
	ClientOfflineGrace time.Duration
	// OverloadAnswerTime, FailoverMode and ClientMovesPerSecond set overload.answerTime, failover.mode and
	// failover.clientsPerSecond in the Presence of the servers.
	OverloadAnswerTime   time.Duration
	FailoverMode         plan.FailoverMode
	ClientMovesPerSecond float64
}

// FaultStep is one fault in a scenario. For example, the line "10s~1s stop server-3 for=20s" suspends
// server-3 for 20 s, starting at a random time between 10 s and 11 s.
type FaultStep struct {
	// The step happens at a random time between StartAt and StartAt+StartJitter.
	StartAt, StartJitter time.Duration
	FaultName            string
	TargetName           string
	Args                 map[string]string
}

// MetricLimit is a scenario's expectation for the value of one metric.
type MetricLimit struct {
	MetricName string
	Operator   string // "<=", ">=", "=", or "~" for approximately
	Threshold  float64
	SourceText string // the limit as written in the scenario
}

// With the operator "~", a metric may differ from the expected value by 20 %, or by 0.1 if that is more.
const (
	approxRelTolerance = 0.2
	approxAbsTolerance = 0.1
)

// IsSatisfiedBy reports whether the measured value v meets the limit.
func (l MetricLimit) IsSatisfiedBy(v float64) bool {
	switch l.Operator {
	case "~":
		return math.Abs(v-l.Threshold) <= max(approxRelTolerance*l.Threshold, approxAbsTolerance)
	case "<=":
		return v <= l.Threshold
	case ">=":
		return v >= l.Threshold
	}
	return v == l.Threshold
}

// DefaultClusterConfig returns the cluster settings that apply unless a scenario overrides them.
func DefaultClusterConfig() ClusterConfig {
	return ClusterConfig{
		Servers: 3, Nodes: 5, Zones: 3, Clients: 2000, Controllers: 1,
		HeartbeatInterval: 5 * time.Second, AckTimeout: time.Second, MaxMissedAcks: 1, ClientOfflineGrace: 5 * time.Second,
		OverloadAnswerTime: 500 * time.Millisecond, FailoverMode: plan.ModeAutomatic, ClientMovesPerSecond: plan.DefaultMoveRate,
	}
}

func (s *ClusterConfig) validate() error {
	for _, n := range []struct {
		name                      string
		value, minValue, maxValue int
	}{
		{"servers", s.Servers, 1, 1000}, {"nodes", s.Nodes, 1, 5000}, {"zones", s.Zones, 1, s.Nodes},
		{"clients", s.Clients, 0, 200_000}, {"controllers", s.Controllers, 1, 5}, {"misses", s.MaxMissedAcks, 1, 10},
		{"processors", s.SharedCPUCount, 0, 1024}, {"capacity", s.MaxClientsPerServer, 0, 1_000_000},
	} {
		if n.value < n.minValue || n.value > n.maxValue {
			return fmt.Errorf("%s=%d is not between %d and %d", n.name, n.value, n.minValue, n.maxValue)
		}
	}
	for name, d := range map[string]time.Duration{"interval": s.HeartbeatInterval, "ack": s.AckTimeout, "answerTime": s.OverloadAnswerTime} {
		if d < 10*time.Millisecond {
			return fmt.Errorf("%s=%v is less than 10ms", name, d)
		}
	}
	if s.ClientOfflineGrace < 0 {
		return fmt.Errorf("grace=%v is negative", s.ClientOfflineGrace)
	}
	if !slices.Contains([]plan.FailoverMode{plan.ModeAutomatic, plan.ModeAdvise, plan.ModeOff}, s.FailoverMode) {
		return fmt.Errorf("mode=%s is not Automatic, Advise or Off", s.FailoverMode)
	}
	if s.MaxClientsPerServer == 0 {
		s.MaxClientsPerServer = max(10, 3*(s.Clients+2*s.Nodes)/s.Servers)
	}
	return nil
}

// String formats the step as a line of a scenario file, such as "10s~1s stop server-3 for=20s".
func (s FaultStep) String() string {
	at := s.StartAt.String()
	if s.StartJitter > 0 {
		at += "~" + s.StartJitter.String()
	}
	parts := []string{at, s.FaultName}
	if s.TargetName != "" {
		parts = append(parts, s.TargetName)
	}
	var args []string
	for k, v := range s.Args {
		args = append(args, k+"="+v)
	}
	slices.Sort(args)
	return strings.Join(append(parts, args...), " ")
}
