package transport

import "sync"

// shutdownGate counts running operations, and lets no new operation start once it is closed.
type shutdownGate struct {
	mu      sync.Mutex
	closed  bool
	running sync.WaitGroup
}

// tryEnter returns false if the gate is closed. Otherwise the caller must call leave.
func (g *shutdownGate) tryEnter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		g.running.Add(1)
	}
	return !g.closed
}

func (g *shutdownGate) leave() { g.running.Done() }

// closeAndWait closes the gate, and waits until all running operations have ended.
func (g *shutdownGate) closeAndWait() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.running.Wait()
}
