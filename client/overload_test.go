package client

import (
	"container/heap"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// After all servers were overloaded, their clients must not keep them busy by moving from one to the
// other.
func TestClientsStopMovingAfterOverload(t *testing.T) {
	m, clients := &simHost{now: epoch}, make([]*simClient, 1000)
	for i := range clients {
		clients[i] = &simClient{simHost: m, machine: newStateMachine(Config{Servers: []string{addrA, addrB, addrC}}.withDefaults(), rand.New(rand.NewPCG(1, uint64(i))))}
		m.scheduleAt(epoch.Add(time.Duration(i)*20*time.Millisecond), func() { clients[i].step(startEvent{}) })
	}
	m.run(time.Minute)
	if m.moves > 0 {
		t.Fatalf("clients moved %d times before the overload", m.moves)
	}
	m.enqueueWork(10*time.Second, func() {})
	m.run(2 * time.Minute)
	if m.moves == 0 {
		t.Error("no client moved, so this test checks nothing")
	}
	m.moves = 0
	m.run(time.Minute)
	if m.moves > 0 {
		t.Errorf("two minutes after the overload, clients moved %d times in a minute", m.moves)
	}
	for i, v := range clients {
		if v.machine.phase != phaseOnline {
			t.Fatalf("client %d isn't connected", i)
		}
	}
}

// simHost runs three servers and all their clients on one simulated processor. It handles all work in the
// order of arrival, even work that a client no longer waits for.
type simHost struct {
	now       time.Time
	busyUntil time.Time // when the processor has finished what has arrived so far
	queue     simEventHeap
	moves     int
}

// Processor time per operation, including the client's share.
const (
	connectCost = 6 * time.Millisecond
	pingCost    = 200 * time.Microsecond
)

// enqueueWork calls done when the processor has handled something that arrives now.
func (m *simHost) enqueueWork(cost time.Duration, done func()) {
	if m.busyUntil.Before(m.now) {
		m.busyUntil = m.now
	}
	m.busyUntil = m.busyUntil.Add(cost)
	m.scheduleAt(m.busyUntil, done)
}

func (m *simHost) scheduleAt(t time.Time, do func()) { heap.Push(&m.queue, simEvent{t, do}) }

func (m *simHost) run(d time.Duration) {
	end := m.now.Add(d)
	for len(m.queue) > 0 && !m.queue[0].at.After(end) {
		next := heap.Pop(&m.queue).(simEvent)
		m.now = next.at
		next.do()
	}
	m.now = end
}

type simEvent struct {
	at time.Time
	do func()
}

type simEventHeap []simEvent

func (e simEventHeap) Len() int           { return len(e) }
func (e simEventHeap) Less(i, j int) bool { return e[i].at.Before(e[j].at) }
func (e simEventHeap) Swap(i, j int)      { e[i], e[j] = e[j], e[i] }
func (e *simEventHeap) Push(x any)        { *e = append(*e, x.(simEvent)) }
func (e *simEventHeap) Pop() any {
	last := (*e)[len(*e)-1]
	*e = (*e)[:len(*e)-1]
	return last
}

// simClient carries out the actions of a client's stateMachine.
type simClient struct {
	*simHost
	machine        *stateMachine
	connGeneration int // counts connections, to recognise answers on earlier ones
}

func (v *simClient) step(event any) {
	for _, action := range v.machine.handleEvent(v.now, event) {
		v.perform(action)
	}
	if at := v.machine.nextWakeup(); !at.IsZero() {
		v.scheduleAt(at, func() {
			if v.machine.nextWakeup().Equal(at) {
				v.step(tickEvent{ackState: tcpAckComplete})
			}
		})
	}
}

func (v *simClient) perform(action any) {
	switch act := action.(type) {
	case dialAction:
		waits := func() bool { return v.machine.addressByAttemptID[act.attemptID] != "" }
		v.scheduleAt(v.now, func() { v.step(connectSendingEvent{attemptID: act.attemptID}) })
		v.scheduleAt(v.now.Add(act.timeout), func() {
			if waits() {
				v.step(connectFailedEvent{attemptID: act.attemptID, address: act.address, err: ErrTimeout, connackTimedOut: true})
			}
		})
		v.enqueueWork(connectCost, func() {
			if waits() {
				all := []wire.ServerHint{serverHint(addrA, 50), serverHint(addrB, 50), serverHint(addrC, 50)}
				v.step(connectAcceptedEvent{attemptID: act.attemptID, address: act.address, serverName: act.address, hints: routingHints{hasServerList: true, servers: all}})
			}
		})
	case activateSessionAction, closeConnAction:
		v.connGeneration++
	case pingAction:
		on := v.connGeneration
		v.enqueueWork(pingCost, func() {
			if v.connGeneration == on {
				v.step(packetReceivedEvent{isPingResp: true})
			}
		})
	case emitEventAction:
		if act.event.Kind == Moved {
			v.moves++
		}
	}
}
