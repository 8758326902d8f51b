package report

// ServerEndpoint is a heartbeat server to which an agent's session can connect.
type ServerEndpoint struct {
	Server  string // "namespace/pod"
	Address string // the address that observers probe; clients may connect to a different one
	// IsOnLocalNode is true if the server runs on the agent's node. If the node dies, a session on that
	// server can't report anything more.
	IsOnLocalNode bool
}

// RankEndpoint ranks a server for one of the agent's two sessions. Lower is better. A healthy server on
// another node that the other session doesn't use is best. An unhealthy server is worst.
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
