package sockets

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
)

// PassiveOpens returns how many TCP connections peers have opened to the namespace, on all ports. The kernel
// counts a connection when it enters the accept queue.
func (c *DiagConn) PassiveOpens() (int64, error) {
	c.lock()
	defer c.unlock()
	if c.snmpFile == nil {
		return 0, fmt.Errorf("read the counters of TCP: %w", os.ErrNotExist)
	}
	n, err := c.snmpFile.ReadAt(c.buf[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, fmt.Errorf("read the counters of TCP: %w", err)
	}
	column := -1 // the first line of TCP has the names, and the second the values
	for line := range strings.Lines(string(c.buf[:n])) {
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
