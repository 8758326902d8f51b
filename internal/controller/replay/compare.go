package replay

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Comparison compares what happened in a recording with what would have happened with different settings.
type Comparison struct {
	// Conclusion states in a sentence whether the other settings are better.
	Conclusion string `json:"answer"`
	// AsRecorded summarizes what really happened, and WithNewSettings what would have happened with the new
	// settings.
	AsRecorded      FaultSummary `json:"recorded"`
	WithNewSettings FaultSummary `json:"changed"`
	// WithTodaysRules summarizes a simulation with today's rules and the recorded settings. It is only set if these
	// rules decide differently, or the simulation misses a recorded failure. Conclusion then refers to it.
	WithTodaysRules *FaultSummary `json:"todaysRules,omitempty"`
	// Faults has each failure that was detected with the recorded settings, the changed settings, or both.
	Faults []FaultPair `json:"faults"`
	// Timeline is what would have happened with the other settings and today's rules.
	Timeline *Timeline `json:"story"`
}

// FaultSummary counts the failures that Rollcall detected, and the clients that it moved.
type FaultSummary struct {
	Faults      int `json:"faults"`
	FalseAlarms int `json:"falseAlarms"`
	// AffectedClients is how many clients the failed servers had.
	AffectedClients int `json:"clients"`
	// MovedClients is how many clients were moved off failed servers. NeedlesslyMovedClients is how many of them were moved
	// because of false alarms.
	MovedClients           int `json:"moved"`
	NeedlesslyMovedClients int `json:"needless"`
	// MedianDetectionSeconds is the median time from the beginning of a real failure until it was found.
	MedianDetectionSeconds float64 `json:"foundAfterSeconds"`
}

// FaultPair is one failure, with the recorded and with the changed settings. One of the two can be nil.
type FaultPair struct {
	Subject         string `json:"about"`
	AsRecorded      *Fault `json:"recorded"`
	WithNewSettings *Fault `json:"changed"`
	// IsMissedAnyway is true if the simulation misses the recorded failure, also with the recorded settings.
	IsMissedAnyway bool `json:"missedAnyway,omitempty"`
}

// DetectionLatency returns how long it took to detect the failure.
func (f *Fault) DetectionLatency() time.Duration { return f.DetectedAt.Sub(f.BeganAt) }

// Compare replays the recording with changed settings (see ReplayWith), and compares the outcome with what
// really happened.
func (r *Recording) Compare(change func(*v1alpha1.Presence) error) (*Comparison, error) {
	changed, err := r.ReplayWith(change)
	if err != nil {
		return nil, err
	}
	recorded := r.Timeline()
	changed.Caveats = append(changed.Caveats, recorded.Caveats...)
	c := compareTimelines(recorded, changed)
	if !recorded.RulesDiffer() && !slices.ContainsFunc(c.Faults, func(d FaultPair) bool { return d.WithNewSettings == nil }) {
		return c, nil
	}
	// The new settings must not get the credit or the blame for today's rules, or for the simulation.
	unchanged, err := r.ReplayWith(func(*v1alpha1.Presence) error { return nil })
	if err != nil {
		return nil, err
	}
	differs := recorded.RulesDiffer()
	for i := range c.Faults {
		d := &c.Faults[i]
		d.IsMissedAnyway = d.WithNewSettings == nil && !slices.ContainsFunc(unchanged.Faults, func(f Fault) bool { return isSameFault(d.AsRecorded, &f) })
		differs = differs || d.IsMissedAnyway
	}
	if differs {
		c.WithTodaysRules = new(unchanged.Summary())
		c.Conclusion = c.conclusion(*c.WithTodaysRules)
		changed.Caveats = append(changed.Caveats, "Even with the recorded settings, today's rules and the simulated clients don't repeat the recording. "+
			"So the answer compares the new settings with that simulation.")
	}
	return c, nil
}

func compareTimelines(recorded, changed *Timeline) *Comparison {
	c := &Comparison{AsRecorded: recorded.Summary(), WithNewSettings: changed.Summary(), Timeline: changed}
	matched := map[int]bool{}
	for i := range recorded.Faults {
		d := FaultPair{Subject: recorded.Faults[i].Subject, AsRecorded: &recorded.Faults[i]}
		for j := range changed.Faults {
			if !matched[j] && isSameFault(&recorded.Faults[i], &changed.Faults[j]) {
				matched[j], d.WithNewSettings = true, &changed.Faults[j]
				break
			}
		}
		c.Faults = append(c.Faults, d)
	}
	for j := range changed.Faults {
		if !matched[j] {
			c.Faults = append(c.Faults, FaultPair{Subject: changed.Faults[j].Subject, WithNewSettings: &changed.Faults[j]})
		}
	}
	slices.SortStableFunc(c.Faults, func(a, b FaultPair) int { return a.beganAt().Compare(b.beganAt()) })
	c.Conclusion = c.conclusion(c.AsRecorded)
	return c
}

func (d FaultPair) beganAt() time.Time {
	if d.AsRecorded != nil {
		return d.AsRecorded.BeganAt
	}
	return d.WithNewSettings.BeganAt
}

// isSameFault reports whether two faults have the same subject and overlap in time.
func isSameFault(a, b *Fault) bool {
	return a.Subject == b.Subject && a.IsNode == b.IsNode && (a.EndedAt.IsZero() || b.BeganAt.Before(a.EndedAt)) && (b.EndedAt.IsZero() || a.BeganAt.Before(b.EndedAt))
}

// Summary counts the faults of a timeline.
func (s *Timeline) Summary() FaultSummary {
	var summary FaultSummary
	var took []time.Duration
	for i := range s.Faults {
		f := &s.Faults[i]
		summary.Faults++
		summary.AffectedClients += f.AffectedClients
		summary.MovedClients += f.MovedClients
		if f.FalseAlarmReason != "" {
			summary.FalseAlarms++
			summary.NeedlesslyMovedClients += f.MovedClients
			continue
		}
		took = append(took, f.DetectionLatency())
	}
	if len(took) > 0 {
		slices.Sort(took)
		summary.MedianDetectionSeconds = took[len(took)/2].Seconds()
	}
	return summary
}

// conclusion describes in a sentence what the new settings would have changed.
func (c *Comparison) conclusion(before FaultSummary) string {
	after, lasted := c.WithNewSettings, c.Timeline.EndedAt.Sub(c.Timeline.StartedAt)
	foundBefore, foundAfter := before.Faults-before.FalseAlarms, after.Faults-after.FalseAlarms
	movedBefore, movedAfter := before.MovedClients-before.NeedlesslyMovedClients, after.MovedClients-after.NeedlesslyMovedClients
	period := fmt.Sprintf("in %.0f minutes", lasted.Minutes())
	if lasted < 2*time.Minute {
		period = fmt.Sprintf("in %.0f seconds", lasted.Seconds())
	}
	switch {
	case c.AsRecorded.Faults+before.Faults+after.Faults == 0:
		return fmt.Sprintf("Yes, as far as the recording shows: nothing failed %s, and the new settings would have led to no false alarm.", period)
	case after.FalseAlarms > before.FalseAlarms:
		return fmt.Sprintf("No: the new settings would have led to %s %s instead of %d, and moved %s needlessly.", pluralize(after.FalseAlarms, "false alarm"), period, before.FalseAlarms, pluralize(after.NeedlesslyMovedClients, "client"))
	case foundAfter < foundBefore:
		return fmt.Sprintf("No: the new settings would have found %d of %s %s.", foundAfter, pluralize(foundBefore, "failure"), period)
	case after.NeedlesslyMovedClients > before.NeedlesslyMovedClients:
		return fmt.Sprintf("No: the new settings would have moved %s because of false alarms %s.", pluralize(after.NeedlesslyMovedClients, "client"), period)
	case after.FalseAlarms < before.FalseAlarms:
		return fmt.Sprintf("Yes: the new settings would have led to %s %s instead of %d, and missed no failure.", pluralize(after.FalseAlarms, "false alarm"), period, before.FalseAlarms)
	case foundAfter > 0 && after.MovedClients+before.MovedClients == 0 && whyClientsWereNotMoved(c.Timeline) != "":
		return fmt.Sprintf("No: the new settings wouldn't have moved any clients off failed servers %s. %s", period, whyClientsWereNotMoved(c.Timeline))
	case movedAfter > movedBefore:
		needlessly := "none"
		if after.NeedlesslyMovedClients > 0 {
			needlessly = "no more"
		}
		return fmt.Sprintf("Yes: the new settings would have moved %s off failed servers %s instead of %d, and %s needlessly.", pluralize(movedAfter, "client"), period, movedBefore, needlessly)
	case movedAfter < movedBefore:
		return fmt.Sprintf("No: the new settings would have moved %s off failed servers %s instead of %d.", pluralize(movedAfter, "client"), period, movedBefore)
	case after.NeedlesslyMovedClients < before.NeedlesslyMovedClients:
		return fmt.Sprintf("Yes: the new settings would have moved %s needlessly %s instead of %d.", pluralize(after.NeedlesslyMovedClients, "client"), period, before.NeedlesslyMovedClients)
	case foundAfter > foundBefore:
		return fmt.Sprintf("Yes: the new settings would have found %s %s instead of %d, without more false alarms.", pluralize(foundAfter, "failure"), period, foundBefore)
	}
	switch d := after.MedianDetectionSeconds - before.MedianDetectionSeconds; {
	case d <= -0.1:
		return fmt.Sprintf("Yes: the new settings would have found failures %.1f s earlier, without more false alarms.", -d)
	case d >= 0.1:
		return fmt.Sprintf("No: the new settings would have found failures %.1f s later.", d)
	}
	return fmt.Sprintf("The new settings would have changed nothing %s.", period)
}

// whyClientsWereNotMoved returns what kept Rollcall from moving the clients of a failed server. It is empty if nothing
// did.
func whyClientsWereNotMoved(s *Timeline) string {
	stopped, failed := map[string]string{}, 0
	for _, m := range s.Entries {
		for _, p := range m.Presences {
			stopped[p.Name] = p.FailoverStoppedMessage + p.BlockedMessage
		}
		for _, f := range m.Failovers {
			if f.Finished && f.ArrivedClients == 0 && f.State != v1alpha1.ReasonAdvised {
				return f.Message
			}
		}
		for ; failed < len(s.Faults) && !s.Faults[failed].DetectedAt.After(m.At); failed++ {
			for _, v := range m.Servers {
				if v.Name == s.Faults[failed].Subject && stopped[v.Presence] != "" {
					return stopped[v.Presence]
				}
			}
		}
	}
	return ""
}

func pluralize(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
