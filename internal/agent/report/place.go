package report

// Place is a heartbeat server to which a session can connect.
type Place struct {
	Server  string // "namespace/pod"
	Address string // the address that observers probe. Clients may use another one
	// Own means that the server runs on this node. If the node dies, a session there can't report
	// anything more.
	Own bool
}

// Rank says how good a place is for a session, if the other session is on the server other. Lower
// is better. Best are healthy servers on other nodes without the other session. A server that is
// ill is worst.
func Rank(p Place, other string, ill func(server string) bool) int {
	switch {
	case ill(p.Server):
		return 3
	case p.Own:
		return 2
	case p.Server == other:
		return 1
	}
	return 0
}
