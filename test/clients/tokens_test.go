package clients

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/tls/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/server/access"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
)

// outsiders grants clients with a token of the issuer the right to connect to im/android.
const outsiders = `
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: outsiders-connect, namespace: im}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: rollcall-client.rollcall-system}
subjects:
  - {kind: Group, apiGroup: rbac.authorization.k8s.io, name: "rollcall:jwts"}
`

// issuer makes tokens like an identity provider.
type issuer struct {
	access.Issuer
	key *ecdsa.PrivateKey
}

func newIssuer(t *testing.T) *issuer {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	public, err := key.PublicKey.Bytes() // an uncompressed point: the byte 4, X and Y
	if err != nil {
		t.Fatal(err)
	}
	i := &issuer{access.Issuer{Name: "https://idp.test/", Audience: "rollcall", Keys: filepath.Join(t.TempDir(), "jwks.json")}, key}
	keys := fmt.Sprintf(`{"keys":[{"kty":"EC","crv":"P-256","kid":"1","alg":"ES256","use":"sig","x":%q,"y":%q}]}`, encoded(public[1:33]), encoded(public[33:]))
	if err := os.WriteFile(i.Keys, []byte(keys), 0o600); err != nil {
		t.Fatal(err)
	}
	return i
}

func encoded(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

func (i *issuer) token(t *testing.T, subject string, groups int) string {
	t.Helper()
	claims := map[string]any{"iss": i.Name, "aud": i.Audience, "sub": subject, "iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix()}
	var all []string
	for n := range groups {
		all = append(all, fmt.Sprintf("00000000-0000-4000-8000-%012d", n))
	}
	claims["groups"] = all
	body, err := json.Marshal(claims)
	if err != nil {
		t.Fatal(err)
	}
	text := encoded([]byte(`{"alg":"ES256","kid":"1","typ":"JWT"}`)) + "." + encoded(body)
	hash := sha256.Sum256([]byte(text))
	r, s, err := ecdsa.Sign(rand.Reader, i.key, hash[:])
	if err != nil {
		t.Fatal(err)
	}
	both := func(n *big.Int) []byte { return n.FillBytes(make([]byte, 32)) }
	return text + "." + encoded(append(both(r), both(s)...))
}

func TestIdentityProviderTokensWorkAsPasswords(t *testing.T) {
	login := newIssuer(t)
	c := newCluster(t, &login.Issuer)
	c.kubectl(t, outsiders, "apply", "-f", "-")
	eventually(t, "outsiders may connect", func() bool {
		p, err := c.access.Authenticate(t.Context(), auth.Credentials{
			Namespace: "im", Presence: "android", Kind: presences.Clients, ClientID: "dev-1", Password: []byte(login.token(t, "dev-1", 0)),
		})
		return err == nil && p.Rights.Has(auth.Connect)
	})
	for _, x := range []struct {
		name, subject string
		groups        int
	}{
		{"a subject with a bar", "auth0|5f7c8ec7", 0},
		{"a subject that is an address", "werkstatt-ö@example.test", 0},
		{"a subject that is a URL", "https://idp.test/users/7", 0},
		{"75 groups", "dev-1", 75},
		{"130 groups", "dev-1", 130},
	} {
		token := login.token(t, x.subject, x.groups)
		for _, version := range []string{"311", "5"} {
			t.Run(x.name+", MQTT "+version, func(t *testing.T) {
				run(t, nil, "mosquitto_pub", append(roadTo(t, c.Addr()).flags("im/android", token), "-V", version, "-i", x.subject, "-t", beat, "-q", "1", "-n")...).says("^it ended well")
			})
		}
	}

	// Devices send the certificate of their manufacturer to every server.
	t.Run("a certificate of an unknown authority", func(t *testing.T) {
		dir := t.TempDir()
		cert, key := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
		certificatetest.New(t, "manufacturer").Issue("device-1", cert, key)
		w := c.world(t, "app", "app-1")
		w.run(t, "mosquitto_pub", "-h", strings.Fields(names[0])[0], "-p", "8883", "--cafile", "/run/rollcall/ca.crt", "--cert", cert, "--key", key,
			"-u", "im/android", "-P", login.token(t, "dev-2", 0), "-i", "dev-2", "-t", beat, "-q", "1", "-n").says("^it ended well")
	})
}
