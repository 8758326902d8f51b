package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// DefaultMaxLoadPercent is the default of Policy.MaxLoadPercent, in percent.
	DefaultMaxLoadPercent = 90
	// loadReportLag is how long it takes until ServerState.Load includes the work that a server takes over
	// from a failed one.
	loadReportLag = 30 * time.Second
)

// FleetLoad is the load of the servers that are in service and haven't failed.
type FleetLoad struct {
	ServerCount int
	// LoadPercentSum is the sum of the servers' loads.
	LoadPercentSum int
}

// loadForecast predicts how busy the working servers will be if the failed servers go out of service. A
// failed server's load can't be measured, so the forecast assumes that it equals the mean load of the working
// servers, and that the Service spreads it evenly among them.
type loadForecast struct {
	FleetLoad
	// failedServersNotInLoad is the number of failed servers whose work isn't included in LoadPercentSum yet.
	failedServersNotInLoad int
	// nextChangeAt is when failedServersNotInLoad next decreases. Zero: never.
	nextChangeAt time.Time
}

// routingArea is a node or a zone within which a Service keeps its clients. The zero value is the whole cluster.
type routingArea struct{ node, zone string }

func (a routingArea) contains(s *ServerState) bool {
	return (a.node == "" || a.node == s.RoutingNode) && (a.zone == "" || a.zone == s.RoutingZone)
}

func takesLoad(s *ServerState) bool {
	return !s.Verdict.State.IsFailed() && !s.OutOfService && !s.BeingReplaced && s.Address != ""
}

// receivingArea returns where the clients of a server go if it leaves: the smallest area around it that has
// another working server.
func (f *fleetState) receivingArea(from *ServerState) routingArea {
	for _, a := range []routingArea{{node: from.RoutingNode}, {zone: from.RoutingZone}} {
		if a != (routingArea{}) && slices.ContainsFunc(f.servers, func(s *ServerState) bool { return s != from && a.contains(s) && takesLoad(s) }) {
			return a
		}
	}
	return routingArea{}
}

// forecastLoad returns the load forecast for the servers of an area. planned are the moves of this decision.
func (f *fleetState) forecastLoad(now time.Time, m FailoverMode, area routingArea, planned []ClientMove) loadForecast {
	var l loadForecast
	for _, s := range f.servers {
		switch v := &s.Verdict; {
		case !area.contains(s):
		case takesLoad(s):
			l.ServerCount++
			l.LoadPercentSum += s.Load
		case !v.State.IsFailed():
		case s.OutOfService || v.State == verdict.Dead:
			if measured := v.Since.Add(loadReportLag); now.Before(measured) {
				l.failedServersNotInLoad++
				l.nextChangeAt = timing.Earliest(l.nextChangeAt, measured)
			}
		case f.leavingService[s.Name] || m == ModeAdvise && s.HasAdvisoryFailover,
			slices.ContainsFunc(planned, func(move ClientMove) bool { return move.Server == s.Name }):
			l.failedServersNotInLoad++
		}
	}
	return l
}

// overloadAfterAnyFailure explains why the others couldn't take the work of some working server. It returns ""
// if they could take that of each.
func (f *fleetState) overloadAfterAnyFailure(now time.Time, p Policy) string {
	checked := map[[2]string]bool{}
	for _, s := range f.servers {
		place := [2]string{s.RoutingNode, s.RoutingZone}
		if !takesLoad(s) || checked[place] {
			continue
		}
		checked[place] = true
		if load := f.forecastLoad(now, p.Mode, f.receivingArea(s), nil); load.ServerCount > 1 {
			load.FleetLoad = FleetLoad{ServerCount: load.ServerCount - 1, LoadPercentSum: load.LoadPercentSum - load.LoadPercentSum/load.ServerCount}
			if why := load.overloadMessage(p.MaxLoadPercent); why != "" {
				return why
			}
		}
	}
	return ""
}

// withEarlierPeakLoad returns the forecast with the earlier load in place of the current one, if the earlier
// load was higher and measured on the same number of servers. This applies only until loadReportLag after
// failedAt. It is needed because clients that wait for a hung server send no more requests, so the other
// servers soon look idle.
func (l loadForecast) withEarlierPeakLoad(earlier FleetLoad, failedAt, now time.Time) loadForecast {
	if until := failedAt.Add(loadReportLag); now.Before(until) && earlier.ServerCount == l.ServerCount && earlier.LoadPercentSum > l.LoadPercentSum {
		l.LoadPercentSum, l.nextChangeAt = earlier.LoadPercentSum, timing.Earliest(l.nextChangeAt, until)
	}
	return l
}

// overloadMessage explains why the working servers can't take the work of one more server. It returns "" if they
// can.
func (l loadForecast) overloadMessage(maxLoad int) string {
	if l.ServerCount == 0 {
		return ""
	}
	after := l.LoadPercentSum * (l.ServerCount + l.failedServersNotInLoad + 1) / (l.ServerCount * l.ServerCount)
	if after <= maxLoad {
		return ""
	}
	return fmt.Sprintf("the load of the other servers is %d %% and would rise to %d %%, above the limit of %d %%. "+
		"Add pods, or raise servers.failover.maxLoad", l.LoadPercentSum/l.ServerCount, after, maxLoad)
}

// failedServersToKeepServing returns the servers that must get clients again because the load forecast was too low. If all
// servers in service have failed, the servers that are out of service but still answer, even late, have to
// share the load.
func (f *fleetState) failedServersToKeepServing() (names []string) {
	for _, s := range f.servers {
		switch v := &s.Verdict; {
		case s.ExemptFromFailover || s.Drained:
		case !s.OutOfService && !f.leavingService[s.Name] && !v.State.IsFailed():
			return nil
		case s.OutOfService && v.State == verdict.Overloaded && (v.Reason == verdict.ReasonAnswersLate || v.Reason == verdict.ReasonRecovering):
			names = append(names, s.Name)
		}
	}
	return names
}
