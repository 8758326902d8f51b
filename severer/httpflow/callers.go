package httpflow

import (
	"net/netip"
	"slices"
	"time"
)

const (
	// UserWindow is how long a user's request keeps its address among the UserCallers.
	UserWindow = 10 * time.Second
	// maxCallers limits the addresses that a Table remembers. A new one replaces the most silent of evictionSample others.
	maxCallers, evictionSample = 256, 8
	// maxMonitoredTargets is how many different targets an unknown monitor may ask for.
	maxMonitoredTargets = 4
)

// Caller is the connection of a user's request.
type Caller struct {
	Key
	IsForwarded bool
}

// UserCallers returns the connection of the latest user's request from each address, within UserWindow. That connection
// may have ended.
//
// A request is a user's if it may write, has a Cookie, is forwarded, or has none of the first four targets that its address
// has asked for. So a scraper or a health check doesn't count even if its User-Agent is unknown.
func (t *Table) UserCallers(now time.Time) (all []Caller) {
	for _, c := range t.callers {
		if c.latest.Remote.IsValid() && now.Sub(c.usedAt) <= UserWindow {
			all = append(all, c.latest)
		}
	}
	return all
}

// callers has what each remote address has sent, apart from the requests of known monitors.
type callers map[netip.Addr]*caller

type caller struct {
	// targets has the hashes of the first different requests that a monitor could have sent.
	targets []uint64
	// latest had a user's request at usedAt. seenAt is the time of any request.
	latest         Caller
	usedAt, seenAt time.Time
}

func (all callers) note(k Key, r Request, now time.Time) {
	if r.Kind != ForService {
		return
	}
	c := all[k.Remote.Addr()]
	if c == nil {
		all.makeRoom()
		c = &caller{}
		all[k.Remote.Addr()] = c
	}
	c.seenAt = now
	switch target, isPlain := r.Fingerprint.head, !r.MayWrite && !r.hasCookie && !r.IsForwarded; {
	case isPlain && slices.Contains(c.targets, target):
	case isPlain && len(c.targets) < maxMonitoredTargets:
		c.targets = append(c.targets, target)
	default:
		c.latest, c.usedAt = Caller{k, r.IsForwarded}, now
	}
}

func (all callers) makeRoom() {
	if len(all) < maxCallers {
		return
	}
	var oldest netip.Addr
	left := evictionSample
	for address, c := range all {
		if !oldest.IsValid() || c.seenAt.Before(all[oldest].seenAt) {
			oldest = address
		}
		left--
		if left == 0 {
			break
		}
	}
	delete(all, oldest)
}
