package report

// ServerEndpoint is a heartbeat server to which an agent's session can connect.
type ServerEndpoint struct {
	Server  string // "namespace/pod"
	Address string // the address that observers probe; clients may connect to a different one
	// IsOnLocalNode is true if the server runs on the agent's node. If the node dies, a session on that
	// server can't report anything more.
	IsOnLocalNode bool
}

// RankEndpoint ranks a heartbeat server as a destination for one of the agent's two sessions. Lower is
// better. The best server is healthy, runs on another node, and isn't used by the other session. An unhealthy
// server ranks worst.
func RankEndpoint(endpoint ServerEndpoint, otherSessionServer string, isUnhealthy func(server string) bool) int {
	switch {
	case isUnhealthy(endpoint.Server):
		return 3
	case endpoint.IsOnLocalNode:
		return 2
	case endpoint.Server == otherSessionServer:
		return 1
	}
	return 0
}
