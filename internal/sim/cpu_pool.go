package sim

import "time"

// costNewConnection is the CPU time that one new connection costs if all processes share a machine:
// 0.31 ms in the client, 0.27 ms in the server and 0.18 ms in etcd. It was measured in the demo while
// 679 clients came back after the fault "kill".
const costNewConnection = 760 * time.Microsecond

// cpuPool models the processors of one machine. Each element is the time until which one of them is busy.
// Without elements, CPU time is unlimited.
type cpuPool []time.Duration

// schedule gives work to the processor that is free first. It returns when the work is done, relative to now.
func (p cpuPool) schedule(now, cost time.Duration) time.Duration {
	if len(p) == 0 {
		return 0
	}
	first := 0
	for i, busy := range p {
		if busy < p[first] {
			first = i
		}
	}
	p[first] = max(p[first], now) + cost
	return p[first] - now
}
