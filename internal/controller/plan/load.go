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
	// loadReportLag is how long it takes until ServerState.Load includes the work that a server takes over
	// from a failed one.
	loadReportLag = 30 * time.Second
)

// FleetLoad is the load of the servers that are in service and haven't failed.
type FleetLoad struct {
	Servers int `snapshot:"Servers"`
	// TotalPercent is the sum of the servers' loads.
	TotalPercent int `snapshot:"Total"`
}

// loadForecast predicts how busy the working servers will be if failed ones go out of service. The load of a
// failed server can't be measured. The forecast assumes that it is the mean of the working servers, and that
// the Service divides it evenly among them.
type loadForecast struct {
	FleetLoad
	// unmeasuredServers is the number of failed servers whose work isn't included in TotalPercent yet.
	unmeasuredServers int
	// nextChangeAt is when unmeasuredServers next decreases. Zero: never.
	nextChangeAt time.Time
}

// forecastLoad returns the forecast before any Overloaded server of this decision goes out of service.
func (f *fleetState) forecastLoad(now time.Time, m Mode) loadForecast {
	var l loadForecast
	for _, s := range f.servers {
		switch v := &s.Verdict; {
		case !v.State.IsFailed():
			if !s.OutOfService && !s.BeingReplaced && s.Address != "" {
				l.Servers++
				l.TotalPercent += s.Load
			}
		case s.OutOfService || v.State == verdict.Dead:
			if measured := v.Since.Add(loadReportLag); now.Before(measured) {
				l.unmeasuredServers++
				l.nextChangeAt = timing.Earliest(l.nextChangeAt, measured)
			}
		case f.beingRemoved[s.Name] || m == ModeAdvise && s.AlreadyAdvised:
			l.unmeasuredServers++
		}
	}
	return l
}

// raisedTo raises the forecast to an earlier load, if that was higher and measured on the same number of
// servers. It does so only until loadReportLag after the failure. Clients that wait for a hung server send no
// more requests, so the other servers soon look idle.
func (l loadForecast) raisedTo(earlier FleetLoad, failedAt, now time.Time) loadForecast {
	if until := failedAt.Add(loadReportLag); now.Before(until) && earlier.Servers == l.Servers && earlier.TotalPercent > l.TotalPercent {
		l.TotalPercent, l.nextChangeAt = earlier.TotalPercent, timing.Earliest(l.nextChangeAt, until)
	}
	return l
}

// overloadMessage explains why the working servers can't take the work of one more server. It returns "" if they
// can.
func (l loadForecast) overloadMessage(maxLoad int) string {
	if l.Servers == 0 {
		return ""
	}
	after := l.TotalPercent * (l.Servers + l.unmeasuredServers + 1) / (l.Servers * l.Servers)
	if after <= maxLoad {
		return ""
	}
	return fmt.Sprintf("the load of the other servers is %d %% and would rise to %d %%, above the limit of %d %%. "+
		"Add pods, or raise servers.failover.maxLoad", l.TotalPercent/l.Servers, after, maxLoad)
}

// reliefServers returns the servers that must get clients again because the load forecast was too low. If all
// servers in service have failed, the servers that are out of service but still answer, even late, have to
// share the load.
func (f *fleetState) reliefServers() (names []string) {
	for _, s := range f.servers {
		switch v := &s.Verdict; {
		case s.Exempt || s.Drained:
		case !s.OutOfService && !f.beingRemoved[s.Name] && !v.State.IsFailed():
			return nil
		case s.OutOfService && v.State == verdict.Overloaded && (v.Reason == verdict.ReasonAnswersLate || v.Reason == verdict.ReasonRecovering):
			names = append(names, s.Name)
		}
	}
	return names
}
