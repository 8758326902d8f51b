package agent

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// fakeSecretAPI answers GetSecret calls with fixed data or a fixed error.
type fakeSecretAPI struct {
	mu       sync.Mutex
	data     map[string][]byte
	err      error
	getCalls int
}

func (v *fakeSecretAPI) get(context.Context, types.NamespacedName) (map[string][]byte, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.getCalls++
	return v.data, v.err
}

func (v *fakeSecretAPI) setResponse(data map[string][]byte, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.data, v.err = data, err
}

func (v *fakeSecretAPI) readCount() int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.getCalls
}

// startSecretCache runs a secretCache until the test ends.
func startSecretCache(t *testing.T, get GetSecret) *secretCache {
	t.Helper()
	s, err := newSecretCache(get, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return s
}

var probeSecretName = types.NamespacedName{Namespace: "im", Name: "web-probe"}

func notFoundError() error {
	return apierrors.NewNotFound(corev1.Resource("secrets"), probeSecretName.Name)
}
func forbiddenError() error {
	return apierrors.NewForbidden(corev1.Resource("secrets"), probeSecretName.Name, nil)
}

// expectHeaders checks the Authorization header, and the reason why headers are unavailable. If authorization
// and wantReason are both empty, the Secret must not have been read yet.
func expectHeaders(t *testing.T, c prober.Credentials, authorization, wantReason string) {
	t.Helper()
	h, why := c.Headers()
	switch {
	case why == nil && wantReason != "", why != nil && (wantReason == "" || !strings.Contains(why.Reason, wantReason)):
		t.Errorf("got the reason %v, want %q", why, wantReason)
	case h.Get("Authorization") != authorization:
		t.Errorf("got headers %v, want %q", h, authorization)
	}
}

func TestSecretsAreReadOnUseAndEveryMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &fakeSecretAPI{data: map[string][]byte{"authorization": []byte("Bearer one\n")}}
		s := startSecretCache(t, v.get)
		c := s.credentialsFor(probeSecretName)
		time.Sleep(time.Hour)
		if v.readCount() != 0 {
			t.Errorf("the Secret was read %d times before its first use", v.readCount())
		}
		expectHeaders(t, c, "", "") // not read yet
		synctest.Wait()
		expectHeaders(t, c, "Bearer one", "")
		expectHeaders(t, s.credentialsFor(probeSecretName), "Bearer one", "") // another pod with the same Secret
		v.setResponse(map[string][]byte{"Authorization": []byte("Bearer two")}, nil)
		time.Sleep(secretRefreshInterval * 11 / 10)
		expectHeaders(t, c, "Bearer two", "")
		if v.readCount() != 2 {
			t.Errorf("the Secret was read %d times, want 2", v.readCount())
		}
		time.Sleep(time.Hour)
		if n := v.readCount(); n > 5 {
			t.Errorf("the unused Secret was read %d times in an hour, want at most 5", n)
		}
		if _, at := s.nextSecretToRead(time.Now()); !at.IsZero() {
			t.Error("the unused Secret is still kept")
		}
	})
}

func TestUnreadableSecretErrorGivesReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &fakeSecretAPI{err: errors.New("connection refused")}
		c := startSecretCache(t, v.get).credentialsFor(probeSecretName)
		next := func() { time.Sleep(secretRetryDelay * 3 / 2) }
		expectHeaders(t, c, "", "")
		synctest.Wait()
		expectHeaders(t, c, "", "Secret im/web-probe can't be read yet")
		v.setResponse(nil, notFoundError())
		next()
		expectHeaders(t, c, "", "Secret im/web-probe does not exist")
		v.setResponse(nil, forbiddenError())
		next()
		expectHeaders(t, c, "", "with a Role in namespace im")
		v.setResponse(map[string][]byte{"ca.crt": []byte("a")}, nil)
		next()
		expectHeaders(t, c, "", `key "ca.crt" must be the name of a header`)
		v.setResponse(map[string][]byte{"Authorization": []byte("Bearer one")}, nil)
		next()
		expectHeaders(t, c, "Bearer one", "")

		v.setResponse(nil, errors.New("connection refused"))
		time.Sleep(secretRefreshInterval * 11 / 10)
		expectHeaders(t, c, "Bearer one", "") // the last known headers
		v.setResponse(nil, notFoundError())
		next()
		expectHeaders(t, c, "", "does not exist") // the Secret was deleted
	})
}

func TestSecretIsReadAgainAfterPodRefusesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &fakeSecretAPI{data: map[string][]byte{"Authorization": []byte("Bearer one")}}
		c := startSecretCache(t, v.get).credentialsFor(probeSecretName)
		expectHeaders(t, c, "", "")
		synctest.Wait()
		v.setResponse(map[string][]byte{"Authorization": []byte("Bearer two")}, nil)
		for range 100 {
			if why := c.RecordAuthFailure(http.StatusForbidden).Reason; why != "it answers 403 to the headers of Secret im/web-probe: put a valid credential there" {
				t.Fatalf("got the reason %q", why)
			}
		}
		time.Sleep(secretRetryDelay)
		synctest.Wait()
		expectHeaders(t, c, "Bearer two", "")
		if v.readCount() != 2 {
			t.Errorf("the Secret was read %d times, want 2", v.readCount())
		}
	})
}

func TestInvalidSecretKeysAreRefused(t *testing.T) {
	many := map[string][]byte{}
	for _, r := range "abcdefghijklmnopq" {
		many[string(r)] = nil
	}
	for want, data := range map[string]map[string][]byte{
		"it is empty":                        {},
		"it has 17 keys":                     many,
		`key "Content-Length" must be`:       {"Content-Length": []byte("1")},
		`key "a b" must be`:                  {"a b": []byte("1")},
		`key "A" must hold printable ASCII`:  {"A": []byte("1\nB: 2")},
		`key "B" must hold printable ASCII`:  {"B": []byte("\ufeff1")},
		`key "A": the header has 4097 bytes`: {"A": []byte(strings.Repeat("a", 4097))},
	} {
		h, err := headersFromSecretData(data)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, %v; want an error with %q", h, err, want)
		}
	}
	h, err := headersFromSecretData(map[string][]byte{"x-token": []byte("a b\r\n"), "Cookie": []byte("c=d")})
	if err != nil || h.Get("X-Token") != "a b" || h.Get("Cookie") != "c=d" || len(h) != 2 {
		t.Errorf("%v, %v", h, err)
	}
}

func TestSecretHeadersNeedTLSServerName(t *testing.T) {
	from := &v1alpha1.HTTPHeadersFrom{SecretRef: v1alpha1.HTTPSecretRef{Name: "web-probe"}}
	for _, spec := range []*v1alpha1.ProbeTLS{nil, {}} {
		if _, err := protocolForSpec(t, v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{HeadersFrom: from, TLS: spec}}); err == nil || !strings.Contains(err.Error(), "tls.serverName") {
			t.Errorf("TLS %+v: %v", spec, err)
		}
	}
	w, err := protocolForSpec(t, v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{HeadersFrom: from, TLS: &v1alpha1.ProbeTLS{ServerName: "web.example"}}})
	if err != nil {
		t.Fatal(err)
	}
	if c := w.(*prober.HTTPProbe).Credentials.(*secretCredentials); c.secretName != probeSecretName {
		t.Errorf("the probe uses the headers of Secret %s", c.secretName)
	}
}
