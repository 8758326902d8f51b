package main

import (
	"bufio"
	"encoding/json"
	"io"
	"maps"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/test/crowd"
)

// clientTracker tracks which server each client is connected to, from the events that the clients print.
type clientTracker struct {
	mu                       sync.Mutex
	serverByClient           map[string]string // the values have the form "namespace/name"
	clientsByServer          map[string]int
	peakClientsByServer      map[string]int // each server's highest number of clients since the fault
	faultyServer             string
	faultAt                  time.Time
	clientsOnFaultyServer    map[string]struct{}
	firstMovedAt             time.Time
	lastMovedAt              time.Time
	faultyServerConnectTimes map[string][]time.Time // when each client connected to the faulty server after its repair
	changed                  chan struct{}
}

func newClientTracker() *clientTracker {
	return &clientTracker{serverByClient: map[string]string{}, clientsByServer: map[string]int{}, peakClientsByServer: map[string]int{}, faultyServerConnectTimes: map[string][]time.Time{}, changed: make(chan struct{}, 1)}
}

// readEvents processes the events that the clients print.
func (v *clientTracker) readEvents(r io.Reader) {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		var line crowd.Line
		if json.Unmarshal(lines.Bytes(), &line) == nil {
			v.handleEvent(line)
		}
	}
}

func (v *clientTracker) handleEvent(e crowd.Line) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if e.Kind != client.Connected && e.Kind != client.Moved {
		return
	}
	if old, ok := v.serverByClient[e.Client]; ok {
		v.clientsByServer[old]--
	}
	v.serverByClient[e.Client] = e.To
	v.clientsByServer[e.To]++
	v.peakClientsByServer[e.To] = max(v.peakClientsByServer[e.To], v.clientsByServer[e.To])
	if e.To == v.faultyServer {
		v.faultyServerConnectTimes[e.Client] = append(v.faultyServerConnectTimes[e.Client], e.At)
	} else if _, ok := v.clientsOnFaultyServer[e.Client]; ok {
		delete(v.clientsOnFaultyServer, e.Client)
		if v.firstMovedAt.IsZero() {
			v.firstMovedAt = e.At
		}
		v.lastMovedAt = e.At
	}
	timing.Wake(v.changed)
}

// startMeasurement starts tracking the clients of the faulty server victim, and returns their number.
func (v *clientTracker) startMeasurement(victim string, at time.Time) int {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.faultyServer, v.faultAt = victim, at
	v.firstMovedAt, v.lastMovedAt = time.Time{}, time.Time{}
	v.clientsOnFaultyServer = map[string]struct{}{}
	for client, server := range v.serverByClient {
		if server == victim {
			v.clientsOnFaultyServer[client] = struct{}{}
		}
	}
	v.peakClientsByServer = maps.Clone(v.clientsByServer)
	clear(v.faultyServerConnectTimes)
	return len(v.clientsOnFaultyServer)
}

type moveProgress struct {
	remainingClients          int
	firstMovedAt, lastMovedAt time.Time
}

func (v *clientTracker) progress() moveProgress {
	v.mu.Lock()
	defer v.mu.Unlock()
	return moveProgress{remainingClients: len(v.clientsOnFaultyServer), firstMovedAt: v.firstMovedAt, lastMovedAt: v.lastMovedAt}
}

// countOnServer returns the number of clients on a server.
func (v *clientTracker) countOnServer(server string) int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.clientsByServer[server]
}

func (v *clientTracker) totalClients() int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return len(v.serverByClient)
}

// peakSurvivorLoadRatio returns the peak number of clients on any healthy server, divided by the mean number
// on the healthy servers.
func (v *clientTracker) peakSurvivorLoadRatio() float64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	receivers, most := 0, 0
	for server, n := range v.peakClientsByServer {
		if server != v.faultyServer {
			receivers++
			most = max(most, n)
		}
	}
	if receivers == 0 || len(v.serverByClient) == 0 {
		return 0
	}
	return float64(most) / (float64(len(v.serverByClient)) / float64(receivers))
}

// hadConnectedToFaultyServer reports whether the client had reconnected to the faulty server by the time at,
// when that server wrote the client's session record. It allows one second of slack, because the client's own
// event can be late on a busy machine.
func (v *clientTracker) hadConnectedToFaultyServer(client string, at time.Time) bool {
	const tolerance = time.Second
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, t := range v.faultyServerConnectTimes[client] {
		if t.Before(at.Add(tolerance)) {
			return true
		}
	}
	return false
}
