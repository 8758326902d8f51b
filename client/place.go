package client

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/server/advice"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Common values of Place.Network. A Presence can also use other words.
const (
	NetworkCell  = wire.NetworkCell
	NetworkWiFi  = wire.NetworkWiFi
	NetworkWired = wire.NetworkWired
)

// Place is where a client is. The overrides in the Presence (clients.interval.overrides) can set
// another interval for it. Servers see it, unlike Config.Network.
type Place struct {
	// Network is the kind of network. Region is a word that the author of the Presence chose. Each
	// has at most 32 characters of A-Z a-z 0-9 . _ - and can be empty.
	Network, Region string
}

func (p Place) check() error {
	for _, word := range []string{p.Network, p.Region} {
		if !wire.ValidLocation(word) {
			return fmt.Errorf("%q must have at most 32 characters of A-Z a-z 0-9 . _ -", word)
		}
	}
	return nil
}

// properties returns the place as MQTT user properties of CONNECT.
func (p Place) properties() []mqtt.User {
	return slices.DeleteFunc([]mqtt.User{{Name: wire.PropNetwork, Value: p.Network}, {Name: wire.PropRegion, Value: p.Region}},
		func(u mqtt.User) bool { return u.Value == "" })
}

// SetPlace changes the client's place. Servers see it from the next connection on, so call SetPlace
// before NetworkChanged.
func (c *Client) SetPlace(p Place) error {
	if err := p.check(); err != nil {
		return fmt.Errorf("place: %w", err)
	}
	c.mu.Lock()
	c.place = p
	c.mu.Unlock()
	c.say(placed{p})
	return nil
}

func (c *Client) where() Place {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.place
}

const (
	// reportAfter is how many silences the client collects for one report. If a silence ended the
	// connection, the client doesn't wait for more, and reports with the next heartbeat.
	reportAfter = 64
	// reportEvery is the minimum time between two reports.
	reportEvery = time.Minute
)

// tally counts for how long connections were silent, and whether they survived. advice.Step groups
// these silences, and the shortest aren't counted. The counts are reported to the server, which
// uses them to suggest an interval for each kind of network.
type tally struct {
	on     bool
	counts []wire.IdleOutcomes // one per step
	sum    int
	lost   bool
	told   time.Time // when the last report was sent
}

func (t *tally) add(silence time.Duration, answered bool) {
	step := advice.Step(silence).Milliseconds()
	if t == nil || !t.on || step == 0 || t.sum >= wire.MaxReportedIdlePeriods {
		return
	}
	i := slices.IndexFunc(t.counts, func(o wire.IdleOutcomes) bool { return o.Interval == step })
	if i < 0 {
		i = len(t.counts)
		t.counts = append(t.counts, wire.IdleOutcomes{Interval: step})
	}
	t.sum++
	if answered {
		t.counts[i].Survived++
	} else {
		t.counts[i].Lost++
		t.lost = true
	}
}

func (t *tally) due(now time.Time) bool {
	return (t.lost || t.sum >= reportAfter) && now.Sub(t.told) >= reportEvery
}

// take returns the counts to report, and starts again from zero.
func (t *tally) take(now time.Time) []wire.IdleOutcomes {
	all := t.counts
	t.counts, t.sum, t.lost, t.told = nil, 0, false, now
	return all
}

// report sends the counts to the server. A lost report isn't repeated.
func (l *loop) report(s *session, r report) {
	payload, _ := json.Marshal(struct { // this always has a JSON form
		Outcomes []wire.IdleOutcomes `json:"outcomes"`
	}{r.outcomes})
	if err := s.publish(s.life, wire.TopicHeartbeat, payload); err != nil {
		l.cfg.Logger.Debug("Could not report how long connections were silent", "error", err)
	}
}
