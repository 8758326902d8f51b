package sockets

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// PassiveOpens returns how many incoming TCP connections the namespace has had, on all ports. The kernel counts a
// connection when it enters the accept queue. Rollcall doesn't call this method, but outside programs can, through the
// result of agent/sever.Enter.
func (c *DiagConn) PassiveOpens() (int64, error) {
	var counters []byte
	err := c.RunInNamespace(func() (err error) {
		counters, err = os.ReadFile("/proc/thread-self/net/snmp")
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("read the counters of TCP: %w", err)
	}
	column := -1 // the first line of TCP has the names, and the second the values
	for line := range strings.Lines(string(counters)) {
		if !strings.HasPrefix(line, "Tcp:") {
			continue
		}
		if fields := strings.Fields(line); column < 0 {
			column = slices.Index(fields, "PassiveOpens")
		} else if column < len(fields) {
			if opens, err := strconv.ParseInt(fields[column], 10, 64); err == nil {
				return opens, nil
			}
		}
	}
	return 0, fmt.Errorf("%w: it does not say how many TCP connections were opened", errMalformed)
}
