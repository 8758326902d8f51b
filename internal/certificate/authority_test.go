package certificate

import (
	"bytes"
	"crypto/x509"
	"testing"
	"time"
)

var (
	testStart = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	testLeaf  = LeafSpec{CommonName: "server", AltNames: []string{"rollcall.im.svc", "*.rollcall-server.im.svc", "127.0.0.1", "::1"}}
)

func newAuthority(t *testing.T, now time.Time) *Authority {
	t.Helper()
	a, err := NewAuthority("rollcall", ECDSA, now)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func mustEnsureLeaf(t *testing.T, a *Authority, p KeyPair, l LeafSpec, now time.Time) KeyPair {
	t.Helper()
	p, err := a.EnsureLeaf(p, l, now)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// isTrusted reports whether a client that trusts an authority accepts a certificate for a name.
func isTrusted(t *testing.T, a *Authority, p KeyPair, name string, now time.Time) bool {
	t.Helper()
	cert, _, err := p.parse()
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(a.Cert)
	_, err = cert.Verify(x509.VerifyOptions{Roots: roots, DNSName: name, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	return err == nil
}

func TestLeafCertificateIsValidOnlyForItsNames(t *testing.T) {
	a := newAuthority(t, testStart)
	p := mustEnsureLeaf(t, a, KeyPair{}, testLeaf, testStart)
	for name, want := range map[string]bool{
		"rollcall.im.svc": true, "server-0.rollcall-server.im.svc": true, "127.0.0.1": true, "::1": true,
		"rollcall.hr.svc": false, "rollcall-server.im.svc": false,
	} {
		if got := isTrusted(t, a, p, name, testStart); got != want {
			t.Errorf("valid for %s: got %v", name, got)
		}
	}
	if isTrusted(t, newAuthority(t, testStart), p, "rollcall.im.svc", testStart) {
		t.Error("the certificate is valid with another authority of the same name")
	}
	if isTrusted(t, a, p, "rollcall.im.svc", testStart.Add(LeafValidity+time.Second)) {
		t.Error("the certificate is valid after its expiry")
	}
}

func TestLeafCertificateIsRenewedOnlyIfNeeded(t *testing.T) {
	a := newAuthority(t, testStart.Add(-48*time.Hour)) // valid by the clocks of all machines
	other := newAuthority(t, testStart.Add(-48*time.Hour))
	old := mustEnsureLeaf(t, a, KeyPair{}, testLeaf, testStart)
	for _, c := range []struct {
		name     string
		a        *Authority
		p        KeyPair
		leaf     LeafSpec
		after    time.Duration
		reissued bool
	}{
		{"young", a, old, testLeaf, 24 * time.Hour, false},
		{"with more than a third left", a, old, testLeaf, LeafValidity/3*2 - time.Hour, false},
		{"with less than a third left", a, old, testLeaf, LeafValidity/3*2 + time.Hour, true},
		{"ended", a, old, testLeaf, LeafValidity + time.Hour, true},
		{"of a clock that was ahead", a, old, testLeaf, -24 * time.Hour, true},
		{"with another name asked for", a, old, LeafSpec{CommonName: "server", AltNames: append([]string{"mqtt.example.com"}, testLeaf.AltNames...)}, 0, true},
		{"with another address asked for", a, old, LeafSpec{CommonName: "server", AltNames: append(testLeaf.AltNames[:3:3], "10.0.0.1")}, 0, true},
		{"signed by another authority", other, old, testLeaf, 0, true},
		{"without its key", a, KeyPair{Cert: old.Cert}, testLeaf, 0, true},
		{"unreadable", a, KeyPair{Cert: []byte("x"), Key: []byte("y")}, testLeaf, 0, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			now := testStart.Add(c.after)
			p := mustEnsureLeaf(t, c.a, c.p, c.leaf, now)
			if reissued := !bytes.Equal(p.Cert, c.p.Cert); reissued != c.reissued {
				t.Errorf("recreated: got %v", reissued)
			}
			if !isTrusted(t, c.a, p, "rollcall.im.svc", now) {
				t.Error("the result is not good")
			}
		})
	}
}

func TestCertificatesStayValidAfterCARenewal(t *testing.T) {
	old := newAuthority(t, testStart)
	if same, err := old.RenewIfNeeded(testStart.Add(CAValidity / 2)); err != nil || same != old {
		t.Errorf("a new authority was renewed: %v", err)
	}
	now := testStart.Add(CAValidity - 365*24*time.Hour)
	before := mustEnsureLeaf(t, old, KeyPair{}, testLeaf, now)
	fresh, err := old.RenewIfNeeded(now)
	if err != nil || fresh == old {
		t.Fatalf("an old authority wasn't renewed: %v", err)
	}
	if after := mustEnsureLeaf(t, fresh, before, testLeaf, now); !bytes.Equal(after.Cert, before.Cert) {
		t.Error("a certificate of the old authority was recreated")
	}
	after := mustEnsureLeaf(t, fresh, KeyPair{}, testLeaf, now)
	if !isTrusted(t, fresh, before, "rollcall.im.svc", now) {
		t.Error("a certificate of the old authority isn't trusted with the new bundle")
	}
	if !isTrusted(t, old, after, "rollcall.im.svc", now) {
		t.Error("a certificate of the new authority isn't trusted with the old bundle")
	}
}

func TestParseAuthorityReadsStoredCA(t *testing.T) {
	a := newAuthority(t, testStart)
	again, err := ParseAuthority(a.KeyPair)
	if err != nil {
		t.Fatal(err)
	}
	if p := mustEnsureLeaf(t, again, KeyPair{}, testLeaf, testStart); !isTrusted(t, a, p, "rollcall.im.svc", testStart) {
		t.Error("a certificate of the restored authority isn't trusted")
	}
	if _, err := ParseAuthority(mustEnsureLeaf(t, a, KeyPair{}, testLeaf, testStart)); err == nil {
		t.Error("a leaf certificate is accepted as an authority")
	}
}
