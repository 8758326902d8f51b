package plan

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// DefaultMaxLoad is the default of Policy.MaxLoad, in percent.
	DefaultMaxLoad = 90
	// loadLag is how long it takes until Server.Load includes the work that comes from a failed server.
	loadLag = 30 * time.Second
)

// Load is the load of the servers that are in service and haven't failed.
type Load struct {
	Servers int `snapshot:"Servers"`
	// Total is the sum of their loads, in percent.
	Total int `snapshot:"Total"`
}

// loadForecast tells how busy the working servers will be if failed ones go out of service. The load of
// a failed server can't be measured. The forecast assumes that it is the mean of the working servers,
// and that the Service divides it evenly among them.
type loadForecast struct {
	Load
	// incoming is how many failed servers pass on work that Total doesn't include yet.
	incoming int
	// changes is when incoming next falls. Zero: never.
	changes time.Time
}

// forecastLoad returns the forecast before any Overloaded server of this decision goes out of service.
func (f *fleet) forecastLoad(now time.Time, m Mode) loadForecast {
	var l loadForecast
	for _, s := range f.servers {
		switch v := &s.Verdict; {
		case !v.State.IsFailed():
			if !s.Out && !s.Replacing && s.Address != "" {
				l.Servers++
				l.Total += s.Load
			}
		case s.Out || v.State == verdict.Dead:
			if measured := v.Since.Add(loadLag); now.Before(measured) {
				l.incoming++
				l.changes = timing.Earliest(l.changes, measured)
			}
		case f.leaving[s.Name] || m == Advise && s.Advised:
			l.incoming++
		}
	}
	return l
}

// atLeast raises the forecast to an earlier load of as many servers, until loadLag after a failure. Clients that
// wait for a hung server send no more requests, so the other servers soon look idle.
func (l loadForecast) atLeast(earlier Load, failed, now time.Time) loadForecast {
	if until := failed.Add(loadLag); now.Before(until) && earlier.Servers == l.Servers && earlier.Total > l.Total {
		l.Total, l.changes = earlier.Total, timing.Earliest(l.changes, until)
	}
	return l
}

// exceeds explains why the working servers can't take the work of one more server. It returns "" if they
// can.
func (l loadForecast) exceeds(maxLoad int) string {
	if l.Servers == 0 {
		return ""
	}
	after := l.Total * (l.Servers + l.incoming + 1) / (l.Servers * l.Servers)
	if after <= maxLoad {
		return ""
	}
	return fmt.Sprintf("the load of the other servers is %d %% and would rise to %d %%, above the limit of %d %%. "+
		"Add pods, or raise servers.failover.maxLoad", l.Total/l.Servers, after, maxLoad)
}

// relief corrects a forecast that was too low. If all servers in service have failed, they need the help of
// those that are out of service and answer, even if late.
func (f *fleet) relief() (names []string) {
	for _, s := range f.servers {
		switch v := &s.Verdict; {
		case s.Exempt || s.Drained:
		case !s.Out && !f.leaving[s.Name] && !v.State.IsFailed():
			return nil
		case s.Out && v.State == verdict.Overloaded && (v.Reason == verdict.ReasonAnswersLate || v.Reason == verdict.ReasonRecovering):
			names = append(names, s.Name)
		}
	}
	return names
}
