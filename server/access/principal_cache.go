package access

import (
	"context"
	"strings"
	"sync"
	"time"
)

// principalTTL is how long a principal stays in the cache after its last lookup. While the principal has a
// session, the server looks it up much more often.
const principalTTL = 10 * time.Minute

// principalCache holds the groups of principals, so that the server needn't keep them for each session. It
// leaves out ServiceAccounts, because their names imply their groups. If two credentials have the same name
// and different groups, the last credential wins.
type principalCache struct {
	mu     sync.Mutex
	byName map[string]*cachedPrincipal
}

type cachedPrincipal struct {
	subject    subjectHandle
	lastUsedAt time.Time
}

func (k *principalCache) add(s subjectHandle, now time.Time) {
	if strings.HasPrefix(s.Value().user, serviceAccountPrefix) {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.byName == nil {
		k.byName = map[string]*cachedPrincipal{}
	}
	k.byName[s.Value().user] = &cachedPrincipal{s, now}
}

func (k *principalCache) lookUp(name string, now time.Time) (subjectHandle, bool) {
	if account, ok := strings.CutPrefix(name, serviceAccountPrefix); ok {
		namespace, account, _ := strings.Cut(account, ":")
		return serviceAccountIdentity(namespace, account, "", "").subject, true
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	r, ok := k.byName[name]
	if !ok {
		return subjectHandle{}, false
	}
	r.lastUsedAt = now
	return r.subject, true
}

// run evicts principals that weren't looked up for principalTTL, until the context ends.
func (k *principalCache) run(ctx context.Context, now func() time.Time) error {
	tick := time.NewTicker(principalTTL)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			k.evictExpired(now())
		}
	}
}

func (k *principalCache) evictExpired(now time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for name, r := range k.byName {
		if now.Sub(r.lastUsedAt) >= principalTTL {
			delete(k.byName, name)
		}
	}
}
