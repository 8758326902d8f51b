package origin

import (
	"cmp"
	"fmt"
	"maps"
	"sync"
	"time"
)

// A node is silent once a call to it has had no answer for minSilence. It then gets one call in each silentCallInterval.
const minSilence, silentCallInterval = 500 * time.Millisecond, 5 * time.Second

// silences has the nodes that don't answer. Each new connection from such a node would otherwise delay a round of
// handovers for all clients. The zero value is ready to use.
type silences struct {
	mu     sync.Mutex
	byNode map[string]silence
}

type silence struct {
	since, calledAt time.Time
	// cause is nil until a call has failed.
	cause error
}

// beginCall returns an error if a node shouldn't be called now.
func (all *silences) beginCall(node string, now time.Time) error {
	all.mu.Lock()
	defer all.mu.Unlock()
	s, isKnown := all.byNode[node]
	switch {
	case all.byNode == nil:
		all.byNode = map[string]silence{}
	case !isKnown:
		maps.DeleteFunc(all.byNode, func(_ string, s silence) bool { return now.Sub(s.calledAt) > nodeLifetime })
	case now.Sub(s.since) >= minSilence && now.Sub(s.calledAt) < silentCallInterval:
		return cmp.Or(s.cause, fmt.Errorf("the severer of node %s doesn't answer", node))
	}
	all.byNode[node] = silence{since: cmp.Or(s.since, now), calledAt: now, cause: s.cause}
	return nil
}

func (all *silences) endCall(node string, err error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if s, isKnown := all.byNode[node]; err == nil {
		delete(all.byNode, node)
	} else if isKnown {
		s.cause = err
		all.byNode[node] = s
	}
}
