package outcomes

import "github.com/rollcall-dev/rollcall/decision/policy"

// This file tells a pod that fails its clients from a client that sends bad requests.

// A client is usually an address. But if the other addresses have sent fewer than minOtherRequests, one address may be
// a proxy for many clients. Each connection then counts as a client.
const minOtherRequests = 5

// maxProxyReplicas is how many replicas an ingress usually has at most.
const maxProxyReplicas = 3

// A failureCounter chooses which requests of a group count as failed.
type failureCounter func(Tally) policy.Tally

func (t Tally) failures() policy.Tally {
	return policy.Tally{Ended: int(t.Ended), Failed: int(t.Failed)}
}

func (t Tally) rejections() policy.Tally {
	return policy.Tally{Ended: int(t.Ended), Failed: int(t.Rejected)}
}

func (t Tally) failuresAndRejections() policy.Tally {
	return policy.Tally{Ended: int(t.Ended), Failed: int(t.Failed + t.Rejected)}
}

// hasOneClient returns wire.RequestCounts.HasOneClient.
func (c *Counts) hasOneClient() bool {
	var all, most uint32
	for i := range c.ByConn {
		all, most = all+c.ByConn[i].Ended, max(most, c.ByConn[i].Ended)
	}
	return most >= minOtherRequests && all-most < minOtherRequests
}

// countAddresses counts the groups of addresses that have sent requests.
func (c *Counts) countAddresses() (n int) {
	for _, g := range &c.ByAddress {
		if g.Ended > 0 {
			n++
		}
	}
	return n
}

// splitWorstClient returns the requests of the client with the most failures, and those of all others.
func (c *Counts) splitWorstClient(count failureCounter) (worst, others policy.Tally) {
	worst, others = splitWorstGroup(&c.ByAddress, count)
	if others.Ended >= minOtherRequests {
		return worst, others
	}
	return splitWorstGroup(&c.ByConn, count)
}

// splitTenant returns the requests of the addresses that fail far more often than all others, and those of the others.
// If the failures are 503s, these addresses count as one client: a rate limit hits all pods of a tenant. They must still get
// some good answers, which the clients of a broken process don't. Without such addresses, both results are zero.
func (c *Counts) splitTenant() (tenant, others policy.Tally) {
	var failing, rest Tally
	for _, g := range &c.ByAddress {
		if g.failures().HasManyFailures() {
			failing.addTimes(g, 1)
		} else {
			rest.addTimes(g, 1)
		}
	}
	if failing.Failed == failing.Ended || !failing.failures().IsSingledOutFrom(rest.failures()) {
		return policy.Tally{}, policy.Tally{}
	}
	return failing.failures(), rest.failures()
}

func splitWorstGroup(groups *[Groups]Tally, count failureCounter) (worst, others policy.Tally) {
	var all Tally
	for _, g := range groups {
		all.addTimes(g, 1)
		if t := count(g); t.Failed > worst.Failed {
			worst = t
		}
	}
	sum := count(all)
	return worst, policy.Tally{Ended: sum.Ended - worst.Ended, Failed: sum.Failed - worst.Failed}
}

// hitsMost reports whether a high share of the requests fails in at least three quarters of the groups with requests.
func hitsMost(groups *[Groups]Tally, count failureCounter) bool {
	active, failing := 0, 0
	for _, g := range groups {
		if g.Ended > 0 {
			active++
		}
		if count(g).HasHighFailureShare() {
			failing++
		}
	}
	return 4*failing >= 3*active
}
