package access

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// keyRefreshInterval is how often keys are fetched. A revoked key is accepted for at most that
	// long.
	keyRefreshInterval = 10 * time.Minute
	// minKeyRefreshInterval limits how often a token with an unknown key ID triggers a fetch of the issuer's
	// keys. Without the limit, any client could cause a fetch with every token that it sends.
	minKeyRefreshInterval = 10 * time.Second
	// After a failed fetch, the next fetch comes after a random time between minKeyFetchBackoff and
	// maxKeyFetchBackoff.
	minKeyFetchBackoff, maxKeyFetchBackoff = time.Second, time.Minute
	keyFetchTimeout                        = 10 * time.Second
	// maxKeyFetchWaiters limits how many clients may wait for an issuer's keys to be fetched, so that waiting
	// clients don't occupy all authentication workers. Additional clients get a temporary error and retry.
	maxKeyFetchWaiters = 32
)

// issuerKeySet has the name and the keys that an issuer publishes.
type issuerKeySet struct {
	issuer string
	keys   []jose.JSONWebKey
}

// keyCache holds the public keys of one issuer. While the issuer is unreachable, the last fetched keys stay
// valid.
type keyCache struct {
	fetchKeys         func(context.Context) (issuerKeySet, error)
	now               func() time.Time
	log               *slog.Logger
	recordFetchMetric func(err error)

	refreshRequested chan struct{} // signaled when a token has an unknown key ID

	mu               sync.Mutex
	keySet           *issuerKeySet // nil until the first successful fetch
	lastFetchAt      time.Time     // when the last fetch ended
	lastFetchFailed  bool
	fetchDone        chan struct{} // closed and replaced when a fetch ends
	fetchWaiterCount int           // how many clients wait for fetchDone
}

func newKeyCache(fetch func(context.Context) (issuerKeySet, error), now func() time.Time, log *slog.Logger, countFetch func(error)) *keyCache {
	return &keyCache{fetchKeys: fetch, now: now, log: log, recordFetchMetric: countFetch, refreshRequested: make(chan struct{}, 1), fetchDone: make(chan struct{})}
}

// run fetches keys until the context ends.
func (k *keyCache) run(ctx context.Context) error {
	for failures := 0; ctx.Err() == nil; {
		wait := keyRefreshInterval
		if err := k.refresh(ctx); err != nil && ctx.Err() == nil {
			k.log.Warn("Can't fetch the keys of a token issuer, using the last known ones", "error", err)
			wait = rand.N(min(minKeyFetchBackoff<<min(failures, 10), maxKeyFetchBackoff)) + minKeyFetchBackoff/2
			failures++
		} else {
			failures = 0
		}
		timer := time.NewTimer(wait)
		select {
		case <-ctx.Done():
		case <-timer.C:
		case <-k.refreshRequested:
		}
		timer.Stop()
	}
	return nil
}

func (k *keyCache) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, keyFetchTimeout)
	defer cancel()
	p, err := k.fetchKeys(ctx)
	k.recordFetchMetric(err)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lastFetchAt, k.lastFetchFailed = k.now(), err != nil
	if err == nil {
		k.keySet = &p
	}
	select {
	case <-k.refreshRequested: // discard a pending refresh request, because this fetch has just served it
	default:
	}
	close(k.fetchDone)
	k.fetchDone = make(chan struct{})
	return err
}

func (k *keyCache) hasKeys() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.keySet != nil
}

// errKeysUnavailable is a temporary error: a token can't be verified because the issuer can't be reached.
var errKeysUnavailable = errors.New("the issuer's keys cannot be fetched now")

// issuerName returns the name that the issuer publishes.
func (k *keyCache) issuerName(ctx context.Context) (string, error) {
	if _, err := k.matchKeysOrRefetch(ctx, func(issuerKeySet) bool { return true }); err != nil {
		return "", err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.keySet.issuer, nil
}

// keysByID returns the keys that may have signed a token with this key ID, or all keys if the ID
// is empty. If it finds none, it waits for another fetch.
func (k *keyCache) keysByID(ctx context.Context, id string) ([]jose.JSONWebKey, error) {
	var found []jose.JSONWebKey
	_, err := k.matchKeysOrRefetch(ctx, func(p issuerKeySet) bool {
		found = p.keysByID(id)
		return len(found) > 0
	})
	if len(found) == 0 && err == nil {
		found = k.cachedKeysByID(id)
	}
	return found, err
}

// cachedKeysByID is like keysByID, but never waits for a fetch. If no key has the ID, it returns the keys
// without an ID.
func (k *keyCache) cachedKeysByID(id string) []jose.JSONWebKey {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.keySet == nil {
		return nil
	}
	if found := k.keySet.keysByID(id); len(found) > 0 {
		return found
	}
	return slices.DeleteFunc(slices.Clone(k.keySet.keys), func(key jose.JSONWebKey) bool { return key.KeyID != "" })
}

// keysByID returns the keys that have the given key ID, or all keys if id is empty.
func (p issuerKeySet) keysByID(id string) []jose.JSONWebKey {
	var found []jose.JSONWebKey
	for _, key := range p.keys {
		if id == "" || key.KeyID == id {
			found = append(found, key)
		}
	}
	return found
}

// matchKeysOrRefetch reports whether match returns true for the issuer's keys. If the cached keys don't match
// and weren't fetched recently, it requests a new fetch, waits for it, and tries once more.
func (k *keyCache) matchKeysOrRefetch(ctx context.Context, match func(issuerKeySet) bool) (bool, error) {
	for hasWaited := false; ; hasWaited = true {
		k.mu.Lock()
		ok := k.keySet != nil && match(*k.keySet)
		fetchedRecently := hasWaited || !k.lastFetchAt.IsZero() && k.now().Sub(k.lastFetchAt) < minKeyRefreshInterval
		failed, fetchDone := k.lastFetchFailed || k.keySet == nil, k.fetchDone
		tooManyWaiters := k.fetchWaiterCount >= maxKeyFetchWaiters
		if !ok && !fetchedRecently && !tooManyWaiters {
			k.fetchWaiterCount++
			timing.Wake(k.refreshRequested)
		}
		k.mu.Unlock()
		switch {
		case ok:
			return true, nil
		case fetchedRecently && !failed:
			return false, nil
		case fetchedRecently, tooManyWaiters, !k.awaitFetch(ctx, fetchDone):
			return false, errKeysUnavailable
		}
	}
}

// awaitFetch waits for the end of a fetch. It returns false if the context ends first.
func (k *keyCache) awaitFetch(ctx context.Context, fetchDone <-chan struct{}) bool {
	defer func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.fetchWaiterCount--
	}()
	select {
	case <-fetchDone:
		return true
	case <-ctx.Done():
		return false
	}
}

// parseKeys reads a JWKS (RFC 7517). It ignores private keys and those that aren't for signatures.
func parseKeys(raw []byte) ([]jose.JSONWebKey, error) {
	// Parse each key separately, so that a key of an unknown type doesn't invalidate the whole set.
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(raw, &set); err != nil {
		return nil, fmt.Errorf("the keys must be a JWKS, in UTF-8 without a byte-order mark: %w", err)
	}
	var usable []jose.JSONWebKey
	for _, rawKey := range set.Keys {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(rawKey) == nil && key.Valid() && key.IsPublic() && key.Use != "enc" {
			usable = append(usable, key)
		}
	}
	if len(usable) == 0 {
		return nil, errors.New(`the keys must be a JWKS with a public key for signatures in its list "keys"`)
	}
	return usable, nil
}
