package adaptive

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// Limits of a State.
const (
	// MaxNetworks is how many networks a State remembers. Mars has the same limit.
	MaxNetworks = 20
	// MaxNetworkName is the maximum length of a network's name, in bytes. Networks with longer
	// names aren't remembered.
	MaxNetworkName = 256

	maxMillis       = Millis(1 << 40) // about 34 years, which is low enough that adding two such durations can't overflow
	maxCounterValue = 1 << 30
)

// State is what a Strategy has learned, as plain data that a program can store. Its size is bounded.
type State struct {
	// Strategy is the name of the strategy that wrote the state.
	Strategy string `json:"strategy"`
	// Network is the current network. Empty: unknown.
	Network string `json:"network,omitempty"`
	// Limit is the longest interval that the server allows. Zero: no limit.
	Limit Millis `json:"limitMs,omitempty"`
	// Foreground is true between the events Foreground and Background.
	Foreground bool `json:"foreground,omitempty"`
	// Interval is the heartbeat interval in the latest Decision.
	Interval Millis `json:"intervalMs"`
	// Previous is the heartbeat interval that was in use when the previous heartbeat was answered. Only Mars
	// uses it.
	Previous Millis `json:"previousMs,omitempty"`
	// Answers counts the answered heartbeats on this connection. Only Mars uses it.
	Answers int `json:"answers,omitempty"`
	// Unanswered counts the unanswered heartbeats in a row. Only Bisect uses it.
	Unanswered int `json:"unanswered,omitempty"`
	// Silence is how long the connection was silent before the first unanswered heartbeat. Only Bisect uses
	// it.
	Silence Millis `json:"silenceMs,omitempty"`
	// Networks are the known networks. The current one comes first.
	Networks []Network `json:"networks,omitempty"`
}

// Network is what a Strategy knows about one network.
type Network struct {
	Name string `json:"name"`
	// Interval is the heartbeat interval for this network. For Mars, it is the interval in use, which may
	// still be under test. For Bisect, it is the result of the search.
	Interval Millis `json:"intervalMs,omitempty"`
	// Stable is true when the search for this network's heartbeat interval has ended.
	Stable bool `json:"stable,omitempty"`
	// Changed is when the strategy last learned something about this network, in Unix milliseconds.
	Changed int64 `json:"changedUnixMs"`
	// Successes counts the consecutive heartbeats that were answered at the current Interval.
	Successes int `json:"successes,omitempty"`
	// Failures counts the heartbeats or connections that failed at the current Interval.
	Failures int `json:"failures,omitempty"`

	// Low is the lower bound of the NAT timeout: the longest idle time that a connection survived. It is zero
	// if no idle time above the minimum interval has been survived. Only Bisect uses it.
	Low Millis `json:"lowMs,omitempty"`
	// High is the upper bound of the NAT timeout: the shortest idle time after which a connection was lost,
	// or zero if none was lost. If both bounds are set, Low < High. Only Bisect uses it.
	High Millis `json:"highMs,omitempty"`
	// Budget is the number of further connections that Bisect may lose while it tests longer intervals.
	Budget int `json:"budget,omitempty"`
	// Step is the amount by which Bisect lengthens the interval for each test when Budget allows only one
	// more lost connection. It is zero until Bisect has chosen it.
	Step Millis `json:"stepMs,omitempty"`
	// Retest is true while Bisect checks whether an idle time of High still breaks the connection, because
	// the NAT's timeout may have changed.
	Retest bool `json:"retest,omitempty"`
	// Backoff counts how often Bisect has retested the NAT timeout and lost the connection again. Each such
	// failure doubles the time until the next retest.
	Backoff int `json:"backoff,omitempty"`
}

// Settled returns the heartbeat interval that the strategy has found for the current network. It returns
// false while the strategy is still searching.
func (s State) Settled() (interval time.Duration, ok bool) {
	for _, n := range s.Networks {
		if n.Name == s.Network && n.Stable {
			return n.Interval.Duration(), true
		}
	}
	return 0, false
}

// Decode parses a State from JSON and validates it. The error lists all invalid values.
func Decode(data []byte) (State, error) {
	var s State
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(&s); err != nil {
		return State{}, fmt.Errorf("reading the state: %w", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return State{}, errors.New("reading the state: more follows it")
	}
	if err := s.validate(); err != nil {
		return State{}, fmt.Errorf("reading the state: %w", err)
	}
	return s, nil
}

func (s State) validate() error {
	var f fieldErrors
	f.checkMillis("limitMs", s.Limit)
	f.checkMillis("intervalMs", s.Interval)
	f.checkMillis("previousMs", s.Previous)
	f.checkMillis("silenceMs", s.Silence)
	f.checkCount("answers", s.Answers)
	f.checkCount("unanswered", s.Unanswered)
	if len(s.Network) > MaxNetworkName {
		f.add("network", "longer than %d bytes", MaxNetworkName)
	}
	if len(s.Networks) > MaxNetworks {
		f.add("networks", "more than %d", MaxNetworks)
		return f.join()
	}
	for i, n := range s.Networks {
		at := func(field string) string { return fmt.Sprintf("networks[%d].%s", i, field) }
		if n.Name == "" || len(n.Name) > MaxNetworkName {
			f.add(at("name"), "not of 1 to %d bytes", MaxNetworkName)
		}
		if slices.ContainsFunc(s.Networks[:i], func(o Network) bool { return o.Name == n.Name }) {
			f.add(at("name"), "%q is there twice", n.Name)
		}
		f.checkMillis(at("intervalMs"), n.Interval)
		f.checkMillis(at("lowMs"), n.Low)
		f.checkMillis(at("highMs"), n.High)
		f.checkMillis(at("stepMs"), n.Step)
		if n.Low > 0 && n.High > 0 && n.Low >= n.High {
			f.add(at("highMs"), "not above lowMs")
		}
		if n.Changed < 0 {
			f.add(at("changedUnixMs"), "%d is negative", n.Changed)
		}
		f.checkCount(at("successes"), n.Successes)
		f.checkCount(at("failures"), n.Failures)
		f.checkCount(at("budget"), n.Budget)
		f.checkCount(at("backoff"), n.Backoff)
	}
	return f.join()
}

// cloneForStrategy returns a copy of s for a strategy. If another strategy wrote s, it returns a new State.
func (s State) cloneForStrategy(strategy string, minInterval Millis) State {
	if s.Strategy != strategy {
		return State{Strategy: strategy, Interval: minInterval, Foreground: s.Foreground}
	}
	s.Networks = slices.Clone(s.Networks)
	return s
}

// currentNetwork returns the current network, or nil if it is unknown.
func (s *State) currentNetwork() *Network {
	if s.Network == "" {
		return nil
	}
	for i := range s.Networks {
		if s.Networks[i].Name == s.Network {
			return &s.Networks[i]
		}
	}
	return nil
}

// switchNetwork makes name the current network. A new network gets n as its initial state. If there are too
// many networks, the least recently used one is removed.
func (s *State) switchNetwork(name string, n Network, now time.Time) {
	if len(name) > MaxNetworkName {
		name = ""
	}
	s.Network = name
	if name == "" {
		return
	}
	i := slices.IndexFunc(s.Networks, func(n Network) bool { return n.Name == name })
	if i >= 0 {
		n = s.Networks[i]
		s.Networks = slices.Delete(s.Networks, i, i+1)
	}
	n.Name = name
	n.Changed = min(n.Changed, now.UnixMilli()) // Cap the timestamp, because the clock may have been set back.
	s.Networks = slices.Insert(s.Networks, 0, n)
	s.Networks = s.Networks[:min(len(s.Networks), MaxNetworks)]
}

// incrementCapped adds one, up to the maximum that Decode accepts.
func incrementCapped(n *int) { *n = min(*n+1, maxCounterValue) }
