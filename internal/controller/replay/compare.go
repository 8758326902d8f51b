package replay

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Comparison shows what other settings would have done, next to what happened.
type Comparison struct {
	// Answer says in a sentence whether the other settings are better.
	Answer string `json:"answer"`
	// Recorded is the summary of what happened, and Changed of what would have happened with the other
	// settings.
	Recorded Summary `json:"recorded"`
	Changed  Summary `json:"changed"`
	// Faults has each failure that was found with either settings.
	Faults []Difference `json:"faults"`
	// Story is what would have happened with the other settings.
	Story *Story `json:"story"`
}

// Summary counts what Rollcall found and did.
type Summary struct {
	Faults      int `json:"faults"`
	FalseAlarms int `json:"falseAlarms"`
	// Clients is how many clients the failed servers had.
	Clients int `json:"clients"`
	// Moved is how many clients were moved off failed servers. Needless is how many of them were moved
	// because of false alarms.
	Moved    int `json:"moved"`
	Needless int `json:"needless"`
	// FoundAfterSeconds is the median time from the beginning of a real failure until it was found.
	FoundAfterSeconds float64 `json:"foundAfterSeconds"`
}

// Difference is one failure with both settings. One of the two can be nil.
type Difference struct {
	About    string `json:"about"`
	Recorded *Fault `json:"recorded"`
	Changed  *Fault `json:"changed"`
}

// FoundAfter is how long it took to find a failure.
func (f *Fault) FoundAfter() time.Duration { return f.Found.Sub(f.Began) }

// Compare shows what other settings would have changed. See Play.
func (r *Recording) Compare(change func(*v1alpha1.Presence) error) (*Comparison, error) {
	would, err := r.Play(change)
	if err != nil {
		return nil, err
	}
	return compare(r.Story(), would), nil
}

func compare(was, would *Story) *Comparison {
	c := &Comparison{Recorded: was.Summary(), Changed: would.Summary(), Story: would}
	matched := map[int]bool{}
	for i := range was.Faults {
		d := Difference{About: was.Faults[i].About, Recorded: &was.Faults[i]}
		for j := range would.Faults {
			if !matched[j] && overlap(&was.Faults[i], &would.Faults[j]) {
				matched[j], d.Changed = true, &would.Faults[j]
				break
			}
		}
		c.Faults = append(c.Faults, d)
	}
	for j := range would.Faults {
		if !matched[j] {
			c.Faults = append(c.Faults, Difference{About: would.Faults[j].About, Changed: &would.Faults[j]})
		}
	}
	slices.SortStableFunc(c.Faults, func(a, b Difference) int { return a.began().Compare(b.began()) })
	c.Answer = c.answer(would.Ended.Sub(would.Began))
	return c
}

func (d Difference) began() time.Time {
	if d.Recorded != nil {
		return d.Recorded.Began
	}
	return d.Changed.Began
}

// overlap tells whether two faults are the same one.
func overlap(a, b *Fault) bool {
	return a.About == b.About && a.Node == b.Node && (a.Ended.IsZero() || b.Began.Before(a.Ended)) && (b.Ended.IsZero() || a.Began.Before(b.Ended))
}

// Summary counts the faults of a story.
func (s *Story) Summary() Summary {
	var all Summary
	var took []time.Duration
	for i := range s.Faults {
		f := &s.Faults[i]
		all.Faults++
		all.Clients += f.Clients
		all.Moved += f.Moved
		if f.FalseAlarm != "" {
			all.FalseAlarms++
			all.Needless += f.Moved
			continue
		}
		took = append(took, f.FoundAfter())
	}
	if len(took) > 0 {
		slices.Sort(took)
		all.FoundAfterSeconds = took[len(took)/2].Seconds()
	}
	return all
}

// answer says what the new settings would have changed.
func (c *Comparison) answer(lasted time.Duration) string {
	was, now := c.Recorded, c.Changed
	found, finds := was.Faults-was.FalseAlarms, now.Faults-now.FalseAlarms
	moved, moves := was.Moved-was.Needless, now.Moved-now.Needless
	period := fmt.Sprintf("in %.0f minutes", lasted.Minutes())
	if lasted < 2*time.Minute {
		period = fmt.Sprintf("in %.0f seconds", lasted.Seconds())
	}
	switch {
	case was.Faults+now.Faults == 0:
		return fmt.Sprintf("Yes, as far as the recording shows: nothing failed %s, and the new settings would have led to no false alarm.", period)
	case now.FalseAlarms > was.FalseAlarms:
		return fmt.Sprintf("No: the new settings would have led to %s %s instead of %d, and moved %s needlessly.", count(now.FalseAlarms, "false alarm"), period, was.FalseAlarms, count(now.Needless, "client"))
	case finds < found:
		return fmt.Sprintf("No: the new settings would have found %d of %s %s.", finds, count(found, "failure"), period)
	case now.Needless > was.Needless:
		return fmt.Sprintf("No: the new settings would have moved %s because of false alarms %s.", count(now.Needless, "client"), period)
	case now.FalseAlarms < was.FalseAlarms:
		return fmt.Sprintf("Yes: the new settings would have led to %s %s instead of %d, and missed no failure.", count(now.FalseAlarms, "false alarm"), period, was.FalseAlarms)
	case finds > 0 && now.Moved+was.Moved == 0 && obstacle(c.Story) != "":
		return fmt.Sprintf("No: the new settings wouldn't have moved any clients off failed servers %s. %s", period, obstacle(c.Story))
	case moves > moved:
		needlessly := "none"
		if now.Needless > 0 {
			needlessly = "no more"
		}
		return fmt.Sprintf("Yes: the new settings would have moved %s off failed servers %s instead of %d, and %s needlessly.", count(moves, "client"), period, moved, needlessly)
	case moves < moved:
		return fmt.Sprintf("No: the new settings would have moved %s off failed servers %s instead of %d.", count(moves, "client"), period, moved)
	case now.Needless < was.Needless:
		return fmt.Sprintf("Yes: the new settings would have moved %s needlessly %s instead of %d.", count(now.Needless, "client"), period, was.Needless)
	case finds > found:
		return fmt.Sprintf("Yes: the new settings would have found %s %s instead of %d, without more false alarms.", count(finds, "failure"), period, found)
	}
	switch d := now.FoundAfterSeconds - was.FoundAfterSeconds; {
	case d <= -0.1:
		return fmt.Sprintf("Yes: the new settings would have found failures %.1f s earlier, without more false alarms.", -d)
	case d >= 0.1:
		return fmt.Sprintf("No: the new settings would have found failures %.1f s later.", d)
	}
	return fmt.Sprintf("The new settings would have changed nothing %s.", period)
}

// obstacle says what kept Rollcall from moving the clients of a failed server. It is empty if nothing did.
func obstacle(s *Story) string {
	stopped, failed := map[string]string{}, 0
	for _, m := range s.Moments {
		for _, p := range m.Presences {
			stopped[p.Name] = p.Stopped + p.Blocked
		}
		for _, f := range m.Failovers {
			if f.Finished && f.Arrived == 0 && f.State != v1alpha1.ReasonAdvised {
				return f.Message
			}
		}
		for ; failed < len(s.Faults) && !s.Faults[failed].Found.After(m.At); failed++ {
			for _, v := range m.Servers {
				if v.Name == s.Faults[failed].About && stopped[v.Presence] != "" {
					return stopped[v.Presence]
				}
			}
		}
	}
	return ""
}

func count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}
