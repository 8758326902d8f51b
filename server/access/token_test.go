package access

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/server/auth"
)

const (
	testIssuer = "https://kubernetes.default.svc.cluster.local"
	// testUnixTime is the current time in these tests, in seconds.
	testUnixTime = 1_800_000_000
)

// tokenSigner makes tokens with one key.
type tokenSigner struct {
	keyID      string
	privateKey *ecdsa.PrivateKey
}

func newSigner(t testing.TB, id string) *tokenSigner {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return &tokenSigner{id, key}
}

func (s *tokenSigner) publicKey() jose.JSONWebKey {
	return jose.JSONWebKey{Key: s.privateKey.Public(), KeyID: s.keyID, Algorithm: "ES256", Use: "sig"}
}

type claims = map[string]any

func (s *tokenSigner) sign(t testing.TB, c claims) string {
	t.Helper()
	return signToken(t, jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: s.privateKey, KeyID: s.keyID}}, c)
}

func signToken(t testing.TB, key jose.SigningKey, c claims) string {
	t.Helper()
	payload, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	joseSigner, err := jose.NewSigner(key, nil)
	if err != nil {
		t.Fatal(err)
	}
	object, err := joseSigner.Sign(payload)
	if err != nil {
		t.Fatal(err)
	}
	compact, err := object.CompactSerialize()
	if err != nil {
		t.Fatal(err)
	}
	return compact
}

// podClaims returns the claims of a pod's token, with changes.
func podClaims(changes claims) claims {
	c := claims{
		"iss": testIssuer, "aud": []string{"rollcall"}, "sub": "system:serviceaccount:im:app",
		"exp": testUnixTime + 3600, "nbf": testUnixTime, "iat": testUnixTime,
		"kubernetes.io": claims{
			"namespace": "im", "serviceaccount": claims{"name": "app", "uid": "u"},
			"pod": claims{"name": "app-7d4f-x2x", "uid": "p"}, "node": claims{"name": "n1", "uid": "n"},
		},
	}
	for k, v := range changes {
		if v == nil {
			delete(c, k)
		} else {
			c[k] = v
		}
	}
	return c
}

// newOfflineAccess returns an Access with these issuers, and without an API server.
func newOfflineAccess(now func() time.Time, issuers ...*tokenIssuer) *Access {
	return &Access{
		cfg:     Config{Now: now, Logger: slog.New(slog.DiscardHandler)},
		metrics: newMetrics(prometheus.NewRegistry()), issuers: issuers,
	}
}

// staticKeyCache returns keys that never change.
func staticKeyCache(t *testing.T, name string, public ...jose.JSONWebKey) *keyCache {
	t.Helper()
	k := newKeyCache(func(context.Context) (issuerKeySet, error) { return issuerKeySet{name, public}, nil },
		time.Now, slog.New(slog.DiscardHandler), func(error) {})
	if err := k.refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	return k
}

func TestTokensAreVerified(t *testing.T) {
	s, stranger := newSigner(t, "k1"), newSigner(t, "k1")
	der, err := json.Marshal(s.publicKey().Key)
	if err != nil {
		t.Fatal(err)
	}
	good := s.sign(t, podClaims(nil))
	parts := strings.Split(good, ".")
	forged, err := json.Marshal(podClaims(claims{"sub": "system:serviceaccount:im:admin"}))
	if err != nil {
		t.Fatal(err)
	}
	none := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none","kid":"k1"}`)) + "." + parts[1] + "."
	flipped := []byte(good)
	if at := len(flipped) - 10; flipped[at] == 'A' { // the altered token must remain valid base64
		flipped[at] = 'B'
	} else {
		flipped[at] = 'A'
	}

	for _, tt := range []struct {
		name  string
		token string
		want  refusalReason // empty: the token is accepted
	}{
		{"a valid token", good, ""},
		{"expired within the tolerance", s.sign(t, podClaims(claims{"exp": testUnixTime - 29})), ""},
		{"expired", s.sign(t, podClaims(claims{"exp": testUnixTime - 31})), reasonExpired},
		{"without an expiry", s.sign(t, podClaims(claims{"exp": nil})), reasonExpired},
		{"not valid yet, within the tolerance", s.sign(t, podClaims(claims{"nbf": testUnixTime + 29})), ""},
		{"not valid yet", s.sign(t, podClaims(claims{"nbf": testUnixTime + 31})), reasonNotYetValid},
		{"issued in the future", s.sign(t, podClaims(claims{"iat": testUnixTime + 31})), reasonNotYetValid},
		{"for another audience", s.sign(t, podClaims(claims{"aud": []string{"https://kubernetes.default.svc"}})), reasonWrongAudience},
		{"for several audiences", s.sign(t, podClaims(claims{"aud": []string{"vault", "rollcall"}})), ""},
		{"without an audience", s.sign(t, podClaims(claims{"aud": nil})), reasonWrongAudience},
		{"of another issuer", s.sign(t, podClaims(claims{"iss": "https://example.org"})), reasonUnknownIssuer},
		{"without an issuer", s.sign(t, podClaims(claims{"iss": nil})), reasonUnknownIssuer},
		{"signed with another key of the same ID", stranger.sign(t, podClaims(nil)), reasonBadSignature},
		{"signed with an unknown key ID", (&tokenSigner{"k2", s.privateKey}).sign(t, podClaims(nil)), reasonBadSignature},
		{"changed claims", parts[0] + "." + base64.RawURLEncoding.EncodeToString(forged) + "." + parts[2], reasonBadSignature},
		{"a changed signature", string(flipped), reasonBadSignature},
		{"no signature", none, reasonUnknownIssuer},
		{"signed with HS256 and the public key as the secret", signToken(t, jose.SigningKey{Algorithm: jose.HS256, Key: jose.JSONWebKey{Key: der, KeyID: "k1"}}, podClaims(nil)), reasonUnknownIssuer},
		{"a subject that isn't the ServiceAccount", s.sign(t, podClaims(claims{"sub": "system:serviceaccount:im:admin"})), reasonInvalidName},
		{"without the claims of a ServiceAccount", s.sign(t, podClaims(claims{"kubernetes.io": nil})), reasonInvalidName},
		{"ServiceAccount claims of a wrong type", s.sign(t, podClaims(claims{"kubernetes.io": "im"})), reasonInvalidName},
		{"a payload that isn't an object", signToken(t, jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: s.privateKey, KeyID: "k1"}}, nil), reasonUnknownIssuer},
		{"three empty parts", "..", reasonUnknownIssuer},
		{"a password", "hunter2", reasonUnknownIssuer},
		{"an empty password", "", reasonUnknownIssuer},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a := newOfflineAccess(func() time.Time { return time.Unix(testUnixTime, 0) },
				&tokenIssuer{displayName: "test", keys: staticKeyCache(t, testIssuer, s.publicKey()), audience: "rollcall", identityFromClaims: identifyServiceAccount})
			id, err := a.identifyClient(t.Context(), auth.Credentials{Password: []byte(tt.token)})
			if tt.want != "" {
				var r *credentialError
				if !errors.As(err, &r) || r.reason != tt.want {
					t.Fatalf("got error %v, want %q", err, tt.want)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if id.subject.user != "system:serviceaccount:im:app" || id.nodeName != "n1" || id.podName != "app-7d4f-x2x" {
				t.Errorf("got identity %+v, want ServiceAccount im/app in pod app-7d4f-x2x on node n1", id)
			}
		})
	}
}

func TestExternalIssuerSetsPrincipalAndGroups(t *testing.T) {
	s := newSigner(t, "")
	mixed := struct {
		Keys []any `json:"keys"`
	}{[]any{
		map[string]string{"kty": "new", "kid": "from tomorrow"}, s.publicKey(),
		map[string]string{"kty": "oct", "kid": "secret", "k": "c2VjcmV0"},
	}}
	site := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(mixed)
	}))
	defer site.Close()
	config := Issuer{Name: "https://login.example.org", Audience: "fleet", Keys: site.URL + "/keys", Claim: "device.id", Groups: "roles", HTTP: site.Client()}
	if err := config.validate(); err != nil {
		t.Fatal(err)
	}
	a := newOfflineAccess(func() time.Time { return time.Unix(testUnixTime, 0) })
	a.issuers = []*tokenIssuer{a.newExternalIssuer(config)}
	if err := a.issuers[0].keys.refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	id, err := a.identifyClient(t.Context(), auth.Credentials{Password: []byte(s.sign(t, claims{
		"iss": "https://login.example.org", "aud": "fleet", "exp": testUnixTime + 60,
		"device": claims{"id": "car-1"}, "roles": []any{"cars", 7},
	}))})
	if err != nil {
		t.Fatal(err)
	}
	got := id.subject
	if got.user != "jwt:car-1" || strings.Join(got.groupList(), " ") != "jwt:cars rollcall:jwts" || id.name != "car-1" {
		t.Errorf("got identity %+v, want jwt:car-1 in groups jwt:cars and rollcall:jwts", got)
	}
	nameless := s.sign(t, claims{"iss": "https://login.example.org", "aud": "fleet", "exp": testUnixTime + 60, "sub": "car-1"})
	if _, err := a.identifyClient(t.Context(), auth.Credentials{Password: []byte(nameless)}); err == nil {
		t.Error("a token without the claim for the name is accepted")
	}
}

func BenchmarkTokenVerification(b *testing.B) {
	s := newSigner(b, "k1")
	a := newOfflineAccess(func() time.Time { return time.Unix(testUnixTime, 0) })
	k := newKeyCache(func(context.Context) (issuerKeySet, error) {
		return issuerKeySet{testIssuer, []jose.JSONWebKey{s.publicKey()}}, nil
	},
		time.Now, slog.New(slog.DiscardHandler), func(error) {})
	if err := k.refresh(b.Context()); err != nil {
		b.Fatal(err)
	}
	a.issuers = []*tokenIssuer{{displayName: "test", keys: k, audience: "rollcall", identityFromClaims: identifyServiceAccount}}
	c := auth.Credentials{Password: []byte(s.sign(b, podClaims(nil)))}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := a.identifyClient(b.Context(), c); err != nil {
			b.Fatal(err)
		}
	}
}

func TestInsecureIssuerKeysAreRefused(t *testing.T) {
	for _, keys := range []string{"", "http://example.org/keys", "ftp://example.org/keys"} {
		i := Issuer{Name: "n", Audience: "a", Keys: keys}
		if i.validate() == nil {
			t.Errorf("keys from %q are accepted", keys)
		}
	}
	s := newSigner(t, "k")
	raw, err := json.Marshal(map[string]any{"keys": []any{jose.JSONWebKey{Key: s.privateKey, KeyID: "k"}}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := parseKeys(raw); err == nil {
		t.Error("a private key in a JWKS is accepted")
	}
}
