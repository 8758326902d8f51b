package client

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Common values of Place.Network. A Presence can also use other values.
const (
	NetworkCell  = wire.NetworkCell
	NetworkWiFi  = wire.NetworkWiFi
	NetworkWired = wire.NetworkWired
)

// Place is a client's kind of network and its region. The Presence can set a different interval for each
// place (clients.interval.overrides). Unlike Config.Network, the place is sent to servers.
type Place struct {
	// Network is the kind of network, such as NetworkWiFi. Region is a region name as used in the Presence.
	// Each may be empty, and has at most 32 characters from A-Z a-z 0-9 . _ -.
	Network, Region string
}

func (p Place) validate() error {
	for _, value := range []string{p.Network, p.Region} {
		if !wire.ValidNetworkOrRegion(value) {
			return fmt.Errorf("%q must have at most 32 characters of A-Z a-z 0-9 . _ -", value)
		}
	}
	return nil
}

// userProperties returns the place as MQTT user properties of CONNECT.
func (p Place) userProperties() []mqtt.UserProperty {
	return slices.DeleteFunc([]mqtt.UserProperty{{Name: wire.PropNetwork, Value: p.Network}, {Name: wire.PropRegion, Value: p.Region}},
		func(u mqtt.UserProperty) bool { return u.Value == "" })
}

// SetPlace changes the client's place. Servers see it from the next connection on, so call SetPlace
// before NetworkChanged.
func (c *Client) SetPlace(p Place) error {
	if err := p.validate(); err != nil {
		return fmt.Errorf("place: %w", err)
	}
	c.mu.Lock()
	c.place = p
	c.mu.Unlock()
	c.postEvent(placeChangedEvent{p})
	return nil
}

func (c *Client) currentPlace() Place {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.place
}

const (
	// idlePeriodsPerReport is the number of idle periods of the connection that the client records before it
	// sends its statistics to the server. If the connection was lost during an idle period, the client sends
	// them with the next heartbeat instead.
	idlePeriodsPerReport  = 64
	minIdleReportInterval = time.Minute
)

// idlePeriodStats counts how often a connection survived an idle period and how often it was lost, grouped by
// the length of the period (see wire.IdleBucketLowerBound). Very short periods aren't counted. The server uses these
// counts to suggest a heartbeat interval for each kind of network.
type idlePeriodStats struct {
	isEnabled       bool
	outcomes        []wire.IdleSurvivalCounts // one entry for each bucket of idle time
	idlePeriodCount int
	hasLostConn     bool
	lastReportAt    time.Time
}

func (s *idlePeriodStats) recordIdlePeriod(silence time.Duration, answered bool) {
	step := wire.IdleBucketLowerBound(silence).Milliseconds()
	if s == nil || !s.isEnabled || step == 0 || s.idlePeriodCount >= wire.MaxReportedIdlePeriods {
		return
	}
	i := slices.IndexFunc(s.outcomes, func(o wire.IdleSurvivalCounts) bool { return o.Interval == step })
	if i < 0 {
		i = len(s.outcomes)
		s.outcomes = append(s.outcomes, wire.IdleSurvivalCounts{Interval: step})
	}
	s.idlePeriodCount++
	if answered {
		s.outcomes[i].Survived++
	} else {
		s.outcomes[i].Lost++
		s.hasLostConn = true
	}
}

func (s *idlePeriodStats) isReportDue(now time.Time) bool {
	return (s.hasLostConn || s.idlePeriodCount >= idlePeriodsPerReport) && now.Sub(s.lastReportAt) >= minIdleReportInterval
}

// takeOutcomes returns the counts to report, and starts again from zero.
func (s *idlePeriodStats) takeOutcomes(now time.Time) []wire.IdleSurvivalCounts {
	all := s.outcomes
	s.outcomes, s.idlePeriodCount, s.hasLostConn, s.lastReportAt = nil, 0, false, now
	return all
}

// sendIdleStats tells the server how many idle periods the connection survived, and in how many it was lost.
// A failed send isn't retried.
func (l *eventLoop) sendIdleStats(s *session, r sendIdleStatsAction) {
	payload, _ := json.Marshal(struct { // encoding this struct can't fail
		Outcomes []wire.IdleSurvivalCounts `json:"outcomes"`
	}{r.outcomes})
	if err := s.publish(s.ctx, wire.TopicHeartbeat, payload); err != nil {
		l.cfg.Logger.Debug("Could not report how long connections were silent", "error", err)
	}
}
