package access

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/rollcall-dev/rollcall/server/auth"
)

// fakeKeyEndpoint serves the keys of an issuer. Tests can rotate the keys and take the endpoint down.
type fakeKeyEndpoint struct {
	mu         sync.Mutex
	keys       []jose.JSONWebKey
	isDown     bool
	fetchCount int
}

func (p *fakeKeyEndpoint) fetch(context.Context) (issuerKeySet, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fetchCount++
	if p.isDown {
		return issuerKeySet{}, errors.New("away")
	}
	return issuerKeySet{testIssuer, p.keys}, nil
}

func (p *fakeKeyEndpoint) set(isDown bool, keys ...jose.JSONWebKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isDown, p.keys = isDown, keys
}

func (p *fakeKeyEndpoint) fetches() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fetchCount
}

func TestRotatedIssuerKeysAreFetched(t *testing.T) {
	first, second, third := newSigner(t, "k1"), newSigner(t, "k2"), newSigner(t, "k3")
	synctest.Test(t, func(t *testing.T) {
		p := &fakeKeyEndpoint{keys: []jose.JSONWebKey{first.publicKey()}}
		k := newKeyCache(p.fetch, time.Now, slog.New(slog.DiscardHandler), func(error) {})
		a := newOfflineAccess(time.Now, &tokenIssuer{displayName: "test", keys: k, audience: "rollcall", identityFromClaims: identifyServiceAccount})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- k.run(ctx) }()
		try := func(s *tokenSigner) error {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			now := time.Now().Unix()
			token := s.sign(t, podClaims(claims{"exp": now + 3600, "nbf": now, "iat": now}))
			_, err := a.identifyClient(ctx, auth.Credentials{Password: []byte(token)})
			return err
		}
		check := func(what string, err error, want error) {
			t.Helper()
			if r := (*credentialError)(nil); errors.As(err, &r) {
				err = errRefused
			}
			if !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", what, err, want)
			}
		}

		check("the first key", try(first), nil)
		check("an unknown key, right after a fetch", try(third), errRefused)
		if n := p.fetches(); n != 1 {
			t.Errorf("fetched the keys %d times, want once", n)
		}
		time.Sleep(minKeyRefreshInterval)
		p.set(false, first.publicKey(), second.publicKey())
		check("a new key", try(second), nil)
		for range 100 {
			check("an unknown key", try(third), errRefused)
		}
		if n := p.fetches(); n != 2 {
			t.Errorf("fetched the keys %d times after many unknown ones, want twice", n)
		}

		p.set(true)
		time.Sleep(keyRefreshInterval + minKeyRefreshInterval)
		check("a known key while the issuer is away", try(first), nil)
		check("an unknown key while the issuer is away", try(third), errKeysUnavailable)
		p.set(false, second.publicKey())
		time.Sleep(2 * maxKeyFetchBackoff)
		check("a key that the issuer has removed", try(first), errRefused)
		check("a key that the issuer has kept", try(second), nil)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// errRefused stands for any reason to refuse a token.
var errRefused = errors.New("refused")

// Any client can send a token with an unknown key. Its login then has to wait until the keys are
// fetched again.
func TestHungIssuerDelaysFewLogins(t *testing.T) {
	known, stranger := newSigner(t, "k1"), newSigner(t, "k2")
	synctest.Test(t, func(t *testing.T) {
		var hangs atomic.Bool
		k := newKeyCache(func(ctx context.Context) (issuerKeySet, error) {
			if hangs.Load() {
				<-ctx.Done()
				return issuerKeySet{}, ctx.Err()
			}
			return issuerKeySet{testIssuer, []jose.JSONWebKey{known.publicKey()}}, nil
		}, time.Now, slog.New(slog.DiscardHandler), func(error) {})
		a := newOfflineAccess(time.Now, &tokenIssuer{displayName: "test", keys: k, audience: "rollcall", identityFromClaims: identifyServiceAccount})
		go func() { _ = k.run(t.Context()) }()
		time.Sleep(minKeyRefreshInterval)
		hangs.Store(true)
		now := time.Now().Unix()
		show := func(s *tokenSigner) error {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			_, err := a.identifyClient(ctx, auth.Credentials{Password: []byte(s.sign(t, podClaims(claims{"exp": now + 3600, "nbf": now, "iat": now})))})
			return err
		}
		var waiting atomic.Int64
		for range 4 * maxKeyFetchWaiters {
			waiting.Add(1)
			go func() {
				defer waiting.Add(-1)
				if err := show(stranger); !errors.Is(err, errKeysUnavailable) {
					t.Errorf("an unknown key: got error %v, want %v", err, errKeysUnavailable)
				}
			}()
		}
		synctest.Wait()
		if n := waiting.Load(); n != maxKeyFetchWaiters {
			t.Errorf("%d clients wait for new keys, want %d", n, maxKeyFetchWaiters)
		}
		if err := show(known); err != nil {
			t.Errorf("a known key: %v", err)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if k.fetchWaiterCount != 0 {
			t.Errorf("%d clients are counted as waiting, want none", k.fetchWaiterCount)
		}
	})
}

func TestUnreachableIssuerIsTemporaryError(t *testing.T) {
	s := newSigner(t, "k1")
	synctest.Test(t, func(t *testing.T) {
		p := &fakeKeyEndpoint{isDown: true}
		k := newKeyCache(p.fetch, time.Now, slog.New(slog.DiscardHandler), func(error) {})
		a := newOfflineAccess(time.Now, &tokenIssuer{displayName: "test", keys: k, audience: "rollcall", identityFromClaims: identifyServiceAccount})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = k.run(ctx) }()
		_, err := a.identifyClient(t.Context(), auth.Credentials{Password: []byte(s.sign(t, podClaims(nil)))})
		if !errors.Is(err, errKeysUnavailable) {
			t.Errorf("got error %v, want %v", err, errKeysUnavailable)
		}
	})
}
