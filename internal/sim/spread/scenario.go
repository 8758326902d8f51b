package spread

import (
	"fmt"
	"io"
	"strings"
	"time"
)

const (
	// clientCount is how many clients each scenario has.
	clientCount = 2000
	// warmupTime is how long a run lasts before the pods change. durationAfterPodChange is how long it
	// continues afterwards.
	warmupTime, durationAfterPodChange = 2 * time.Minute, time.Hour
)

// Scenarios lists scale-ups and rollouts that leave the connections unevenly spread over the pods.
var Scenarios = []Scenario{
	{"a fourth pod starts", 3, func(s *simService) { s.addPod(1) }},
	{"three pods become six", 3, func(s *simService) {
		for range 3 {
			s.addPod(1)
		}
	}},
	{"rolling restart of four pods", 4, func(s *simService) {
		for _, old := range append([]*simPod(nil), s.pods...) {
			s.addPod(2)
			s.runUntil(s.now + podStartupTime + timeStep)
			s.removePod(old)
		}
	}},
}

// Scenario is one change of the pods.
type Scenario struct {
	Name        string
	initialPods int
	changePods  func(*simService)
}

// Strategies are the ways to balance connections that are compared.
var Strategies = []Strategy{
	{"nothing", func(*simService) connBalancer { return noopBalancer{} }},
	{"Rollcall, 50 per second", newRollcallBalancer(50)},
	{"gRPC, age 5 min", newMaxAgeBalancer(5 * time.Minute)},
	{"gRPC, age 30 min", newMaxAgeBalancer(30 * time.Minute)},
}

// Strategy is one way to balance connections over the pods.
type Strategy struct {
	Name        string
	newBalancer func(*simService) connBalancer
}

// Run plays a scenario with a strategy. The same seed always gives the same outcome.
func Run(sc Scenario, strategy Strategy, seed uint64) Outcome {
	return sc.run(newSimService(sc.initialPods, clientCount, seed, strategy.newBalancer), durationAfterPodChange)
}

// run changes the pods, and then simulates for the given duration.
func (sc *Scenario) run(s *simService, duration time.Duration) Outcome {
	s.runUntil(warmupTime)
	sc.changePods(s)
	s.outcome = Outcome{TimeToBalance: -1}
	s.runUntil(s.now + duration)
	return s.outcome
}

// WriteTable plays all scenarios with all strategies, and writes the outcomes as a Markdown table.
func WriteTable(w io.Writer, seed uint64) error {
	head := "| change |"
	for _, strategy := range Strategies {
		head += " " + strategy.Name + " |"
	}
	lines := []string{head, "|---" + strings.Repeat("|---", len(Strategies)) + "|"}
	for _, sc := range Scenarios {
		line := "| " + sc.Name + " |"
		for _, strategy := range Strategies {
			line += " " + Run(sc, strategy, seed).String() + " |"
		}
		lines = append(lines, line)
	}
	_, err := fmt.Fprintln(w, strings.Join(lines, "\n"))
	return err
}
