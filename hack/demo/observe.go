package main

import (
	"bufio"
	"encoding/json"
	"io"
	"maps"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/client/crowd"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// clientsView tracks which server each client is connected to, from the events that the clients print.
type clientsView struct {
	mu      sync.Mutex
	at      map[string]string // the server ("namespace/name") of each client
	count   map[string]int    // number of clients, by server
	peak    map[string]int    // highest number of clients since the fault, by server
	victim  string
	zero    time.Time           // when the fault happened
	left    map[string]struct{} // clients that are still on the victim
	first   time.Time
	last    time.Time
	arrived map[string][]time.Time // when each client connected to the victim after its repair
	changed chan struct{}
}

func newClientsView() *clientsView {
	return &clientsView{at: map[string]string{}, count: map[string]int{}, peak: map[string]int{}, arrived: map[string][]time.Time{}, changed: make(chan struct{}, 1)}
}

// read processes the events that the clients print.
func (v *clientsView) read(r io.Reader) {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		var line crowd.Line
		if json.Unmarshal(lines.Bytes(), &line) == nil {
			v.take(line)
		}
	}
}

func (v *clientsView) take(e crowd.Line) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if e.Kind != client.Connected && e.Kind != client.Moved {
		return
	}
	if old, ok := v.at[e.Client]; ok {
		v.count[old]--
	}
	v.at[e.Client] = e.To
	v.count[e.To]++
	v.peak[e.To] = max(v.peak[e.To], v.count[e.To])
	if e.To == v.victim {
		v.arrived[e.Client] = append(v.arrived[e.Client], e.At)
	} else if _, ok := v.left[e.Client]; ok {
		delete(v.left, e.Client)
		if v.first.IsZero() {
			v.first = e.At
		}
		v.last = e.At
	}
	timing.Wake(v.changed)
}

// fault starts the measurement, and returns how many clients are connected to the victim.
func (v *clientsView) fault(victim string, at time.Time) int {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.victim, v.zero = victim, at
	v.first, v.last = time.Time{}, time.Time{}
	v.left = map[string]struct{}{}
	for client, server := range v.at {
		if server == victim {
			v.left[client] = struct{}{}
		}
	}
	v.peak = maps.Clone(v.count)
	clear(v.arrived)
	return len(v.left)
}

type progress struct {
	left        int
	first, last time.Time
}

func (v *clientsView) progress() progress {
	v.mu.Lock()
	defer v.mu.Unlock()
	return progress{left: len(v.left), first: v.first, last: v.last}
}

// on returns the number of clients on a server.
func (v *clientsView) on(server string) int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.count[server]
}

func (v *clientsView) total() int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return len(v.at)
}

// receiverLoad returns the highest load of any server except the victim, divided by their mean load.
func (v *clientsView) receiverLoad() float64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	receivers, most := 0, 0
	for server, n := range v.peak {
		if server != v.victim {
			receivers++
			most = max(most, n)
		}
	}
	if receivers == 0 || len(v.at) == 0 {
		return 0
	}
	return float64(most) / (float64(len(v.at)) / float64(receivers))
}

// came reports whether a client had connected to the victim when the victim wrote its record. The record
// may be up to a second earlier than the client's own event, if the machine is busy.
func (v *clientsView) came(client string, at time.Time) bool {
	const ahead = time.Second
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, t := range v.arrived[client] {
		if t.Before(at.Add(ahead)) {
			return true
		}
	}
	return false
}
