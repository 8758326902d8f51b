package wire

import "net/netip"

// This file defines what a severer tells kubectl presence about the current requests of its node's pods.
//
// The figures come from the severers themselves, because the counts in etcd change only when a decision needs them.
// They describe all namespaces. So a severer answers only a controller, which passes the plugin's request on.

// TrafficPath is the route of a TrafficReport, on the severer's port for metrics. On a controller, it returns the
// NodeTraffic of each node in the parameter nodes, which has commas between the names.
const TrafficPath = "/requests"

// The owner of a namespace reaches the controllers through the Service OwnerService. The routes are those that an
// administrator uses, below OwnerPath. They show only that namespace. The header OwnerTokenHeader must have a token of one
// of its ServiceAccounts, for OwnerAudience. The API server's proxy would remove the header Authorization.
const (
	OwnerService     = "rollcall-owners"
	OwnerTokenHeader = "Rollcall-Token"
	OwnerAudience    = "rollcall-owners"
)

// OwnerPath returns the prefix of the routes for the owner of a namespace.
func OwnerPath(namespace string) string { return "/namespaces/" + namespace }

// NodeTraffic is what a controller has got from the severer of one node.
type NodeTraffic struct {
	TrafficReport
	// Problem says why the report is empty. It names no node, so that the plugin can print it once for all nodes.
	Problem string `json:"problem,omitempty"`
}

// TrafficReport describes the pods of one node. Its maps are keyed by "namespace/pod".
type TrafficReport struct {
	// Connections counts the clients' connections to each pod's main port, even if its requests aren't counted.
	Connections map[string]int `json:"connections,omitempty"`
	// Pods has the pods whose requests are counted.
	Pods map[string]TrafficSummary `json:"servers"`
	// Callers has the addresses that have recently connected to each of them, those with the most connections first. It
	// lists only addresses that can belong to pods, so never a user's on the internet.
	Callers map[string][]netip.Addr `json:"callers,omitempty"`
}

// TrafficSummary describes the requests on a pod's main port, in about the last wire.RequestWindow.
type TrafficSummary struct {
	PerSecond float64 `json:"perSecond"`
	// Ended counts all requests. Failed is the sum of the next four, which wire.RequestCounts explains.
	Ended     uint64 `json:"ended"`
	Failed    uint64 `json:"failed"`
	Abandoned uint64 `json:"abandoned"`
	Dropped   uint64 `json:"dropped"`
	Errors    uint64 `json:"errors"`
	Shed      uint64 `json:"shed"`
	// Rejected counts the answers with a 4xx status. They aren't in Failed.
	Rejected uint64 `json:"rejected,omitempty"`
	// Waiting counts the requests that are still open.
	Waiting int `json:"waiting"`
	// P50Millis and P90Millis estimate how soon 50 % and 90 % of the ended requests got an answer. Each is zero if
	// fewer got one, or if no request has ended.
	P50Millis float64 `json:"p50Millis,omitempty"`
	P90Millis float64 `json:"p90Millis,omitempty"`
}

// IsIdle reports whether the pod had no requests.
func (s *TrafficSummary) IsIdle() bool { return s.Ended == 0 && s.Waiting == 0 }
