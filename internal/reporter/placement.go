package reporter

import "github.com/rollcall-dev/rollcall/internal/report"

// shouldAvoidAddress reports whether a session should avoid an address, because another endpoint ranks
// better. Unknown addresses are never avoided.
func shouldAvoidAddress(address string, endpoints []report.ServerEndpoint, otherSessionServer string, isUnhealthy func(string) bool) bool {
	best, rank, known := 4, 0, false
	for _, p := range endpoints {
		r := report.RankEndpoint(p, otherSessionServer, isUnhealthy)
		best = min(best, r)
		if p.Address == address {
			rank, known = r, true
		}
	}
	return known && rank > best
}

// hasBetterEndpoint reports whether a session should leave its server for a better one. It ignores whether
// the current server is unhealthy, because the session detects that itself.
func hasBetterEndpoint(server string, endpoints []report.ServerEndpoint, otherSessionServer string, isUnhealthy func(string) bool) bool {
	best, currentRank, known := 4, 0, false
	for _, p := range endpoints {
		if p.Server == server {
			currentRank, known = report.RankEndpoint(p, otherSessionServer, func(string) bool { return false }), true
			continue
		}
		best = min(best, report.RankEndpoint(p, otherSessionServer, isUnhealthy))
	}
	return known && best < currentRank
}
