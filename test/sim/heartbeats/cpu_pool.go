package heartbeats

import "time"

// newConnectionCPUTime is the CPU time that one new connection costs if all processes share a machine:
// 0.31 ms in the client, 0.27 ms in the server and 0.18 ms in etcd. It was measured in the demo while
// 679 clients came back after the fault "kill".
const newConnectionCPUTime = 760 * time.Microsecond

// cpuPool models the processors of one machine. Each element is the time until which one of them is busy.
// Without elements, CPU time is unlimited.
type cpuPool []time.Duration

// schedule assigns work that takes the CPU time cost to the processor that becomes free first. It returns how
// long after now the work is done.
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
