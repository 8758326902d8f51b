package reporter

import "github.com/rollcall-dev/rollcall/internal/agent/report"

// excluded reports whether a session should avoid an address, because there is a better place.
// Unknown addresses are never excluded.
func excluded(address string, places []report.ServerEndpoint, other string, ill func(string) bool) bool {
	best, mine, known := 4, 0, false
	for _, p := range places {
		r := report.RankEndpoint(p, other, ill)
		best = min(best, r)
		if p.Address == address {
			mine, known = r, true
		}
	}
	return known && mine > best
}

// misplaced reports whether a session should leave its server for a better place. It ignores
// whether the current server is ill: the session notices that itself.
func misplaced(server string, places []report.ServerEndpoint, other string, ill func(string) bool) bool {
	best, mine, known := 4, 0, false
	for _, p := range places {
		if p.Server == server {
			mine, known = report.RankEndpoint(p, other, func(string) bool { return false }), true
			continue
		}
		best = min(best, report.RankEndpoint(p, other, ill))
	}
	return known && best < mine
}
