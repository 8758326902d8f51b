//go:build !linux

package prober

import (
	"net"

	"github.com/rollcall-dev/rollcall/agent/probe"
)

// tcpStatsReader has no counters on this operating system. So if a pod doesn't answer, the probe blames
// the network, and never reports that the pod hangs.
type tcpStatsReader struct{}

func newTCPStatsReader(net.Conn) (tcpStatsReader, probe.TCPStats) {
	return tcpStatsReader{}, probe.TCPStats{}
}

func (tcpStatsReader) readStats() (probe.TCPStats, bool) { return probe.TCPStats{}, false }
