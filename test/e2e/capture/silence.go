package capture

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// clockTolerance is how far a server's time of a heartbeat may be from its answer in the capture. The server's clock
// advances in steps of 100 ms.
const clockTolerance = 300 * time.Millisecond

// segmentPattern matches a segment's seconds, microseconds, destination address and port, flags, and acknowledgement.
var segmentPattern = regexp.MustCompile(`(?m)^(\d{1,12})\.(\d{6}) .* > (\S+)\.(\d+): Flags \[(\S+)\],.* ack (\d+),`)

// silence is a time in which no byte reached the server on an open connection.
type silence struct {
	from, until time.Time
	port        string
}

// Silences has the silences on all connections from one IP address. Each arrival of data starts a new one.
type Silences struct{ all []*silence }

// Parse finds the silences of the clients at an IP address in the output of Command.
func Parse(output, clientIP string) *Silences {
	type position struct{ port, ack string }
	found, byPosition, isClosed := &Silences{}, map[position]*silence{}, map[string]bool{}
	for _, m := range segmentPattern.FindAllStringSubmatch(output, -1) {
		ip, port, flags, ack := m[3], m[4], m[5], m[6]
		if ip != clientIP || isClosed[port] {
			continue
		}
		isClosed[port] = strings.ContainsAny(flags, "FR")
		micros, _ := strconv.ParseInt(m[1]+m[2], 10, 64) // the pattern allows only valid numbers
		at, key := time.UnixMicro(micros), position{port, ack}
		if byPosition[key] == nil {
			byPosition[key] = &silence{from: at, port: port}
			found.all = append(found.all, byPosition[key])
		}
		byPosition[key].until = at
	}
	return found
}

// Arrivals counts how often new data has reached the server. It is 0 if the capture doesn't work.
func (s *Silences) Arrivals() int {
	ports := map[string]bool{}
	for _, one := range s.all {
		ports[one.port] = true
	}
	return len(s.all) - len(ports)
}

// Excuse reports whether the server was right to mark a client offline, because nothing arrived for the whole lease.
//
// TLS hides the clients' IDs. So a silence belongs to a client if it starts with the client's last heartbeat. Excuse
// removes that silence, so that it can't excuse a second client.
func (s *Silences) Excuse(lastSeen, offlineAt time.Time, lease time.Duration) bool {
	leaseEnd := lastSeen.Add(lease)
	i := slices.IndexFunc(s.all, func(one *silence) bool {
		return one.from.Sub(lastSeen).Abs() <= clockTolerance && !one.until.Before(leaseEnd)
	})
	if i < 0 || offlineAt.Before(leaseEnd) {
		return false
	}
	s.all = slices.Delete(s.all, i, i+1)
	return true
}
