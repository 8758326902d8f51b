package access

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/rollcall-dev/rollcall/server/auth"
)

func TestIssuerKeysAreReadFromAFile(t *testing.T) {
	old, s := newSigner(t, "old"), newSigner(t, "new")
	nameless := s.publicKey()
	nameless.KeyID = ""
	for name, keys := range map[string][]any{
		"keys with IDs":                   {old.publicKey(), s.publicKey()},
		"a key without an ID":             {old.publicKey(), nameless},
		"beside a key of an unknown type": {map[string]string{"kty": "future"}, s.publicKey()},
	} {
		t.Run(name, func(t *testing.T) {
			text, err := json.Marshal(map[string]any{"keys": keys})
			if err != nil {
				t.Fatal(err)
			}
			file := filepath.Join(t.TempDir(), "keys")
			if err := os.WriteFile(file, text, 0o600); err != nil {
				t.Fatal(err)
			}
			a := newOfflineAccess(func() time.Time { return time.Unix(testUnixTime, 0) })
			config := Issuer{Name: "https://login.example.org/", Audience: "fleet", Keys: file}
			if err := config.validate(); err != nil {
				t.Fatal(err)
			}
			a.issuers = []*tokenIssuer{a.newExternalIssuer(config)}
			if err := a.issuers[0].keys.refresh(t.Context()); err != nil {
				t.Fatal(err)
			}
			token := s.sign(t, claims{"iss": "https://login.example.org/", "aud": []string{"fleet", "other"}, "exp": testUnixTime + 60, "sub": "car-1"})
			if _, err := a.identifyClient(t.Context(), auth.Credentials{Password: []byte(token)}); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestKeysInOtherFormatsAreRefused(t *testing.T) {
	key, err := json.Marshal(newSigner(t, "k").publicKey())
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"a single JWK":      string(key),
		"PEM":               "-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----\n",
		"a byte-order mark": "\ufeff" + `{"keys": [` + string(key) + "]}",
	} {
		if _, err := parseKeys([]byte(text)); err == nil || !strings.Contains(err.Error(), "must be a JWKS") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestIssuerAliasesAreAccepted(t *testing.T) {
	s := newSigner(t, "k1")
	var site *httptest.Server
	site = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/tenant/.well-known/openid-configuration": // this issuer publishes its name with a trailing slash
			_ = json.NewEncoder(w).Encode(map[string]string{"issuer": site.URL + "/tenant/", "jwks_uri": site.URL + "/keys"})
		case "/keys":
			_ = json.NewEncoder(w).Encode(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{s.publicKey()}})
		default:
			http.NotFound(w, r)
		}
	}))
	defer site.Close()
	name := site.URL + "/tenant"
	for _, c := range []struct {
		issuer, also, keys string
		iss                string
		want               bool
	}{
		{issuer: name, iss: name, want: true},
		{issuer: name, iss: name + "/", want: true},
		{issuer: name + "/", iss: name, want: true},
		{issuer: name, keys: name + "/.well-known/openid-configuration", iss: name, want: true},
		{issuer: name, also: "https://sts.example.org/", iss: "https://sts.example.org", want: true},
		{issuer: name, iss: name + "/other"},
		{issuer: name, iss: ""},
	} {
		a := newOfflineAccess(func() time.Time { return time.Unix(testUnixTime, 0) })
		config := Issuer{Name: c.issuer, Audience: "fleet", Keys: c.keys, HTTP: site.Client(), Groups: "groups"}
		if c.also != "" {
			config.Also = []string{c.also}
		}
		if err := config.validate(); err != nil {
			t.Fatal(err)
		}
		a.issuers = []*tokenIssuer{a.newExternalIssuer(config)}
		if err := a.issuers[0].keys.refresh(t.Context()); err != nil {
			t.Fatal(err)
		}
		token := s.sign(t, claims{"iss": c.iss, "aud": "fleet", "exp": testUnixTime + 60, "sub": "car-1", "groups": "cars"})
		id, err := a.identifyClient(t.Context(), auth.Credentials{Password: []byte(token)})
		if (err == nil) != c.want {
			t.Errorf("issuer %q, iss %q: %v, want %v", c.issuer, c.iss, err, c.want)
		}
		if err == nil && id.subject.groupList()[0] != "jwt:cars" {
			t.Errorf("a groups claim with a single string: got groups %q, want jwt:cars first", id.subject.groupList())
		}
	}

	wrong := Issuer{Name: "https://another.example.org", Audience: "fleet", Keys: name + "/.well-known/openid-configuration", HTTP: site.Client()}
	if _, err := wrong.readKeys(t.Context()); err == nil {
		t.Error("the discovery document of another issuer is accepted")
	}
}
