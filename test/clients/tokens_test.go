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
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/access"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
)

// jwtRoleBinding grants clients with a token of the issuer the right to connect to im/android.
const jwtRoleBinding = `
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: outsiders-connect, namespace: im}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: rollcall-client.rollcall-system}
subjects:
  - {kind: Group, apiGroup: rbac.authorization.k8s.io, name: "rollcall:jwts"}
`

// fakeIssuer signs JWTs as an identity provider does.
type fakeIssuer struct {
	access.Issuer
	key *ecdsa.PrivateKey
}

func newFakeIssuer(t *testing.T) *fakeIssuer {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	public, err := key.PublicKey.Bytes() // an uncompressed point: the byte 4, X and Y
	if err != nil {
		t.Fatal(err)
	}
	i := &fakeIssuer{access.Issuer{Name: "https://idp.test/", Audience: "rollcall", Keys: filepath.Join(t.TempDir(), "jwks.json")}, key}
	keys := fmt.Sprintf(`{"keys":[{"kty":"EC","crv":"P-256","kid":"1","alg":"ES256","use":"sig","x":%q,"y":%q}]}`, base64URL(public[1:33]), base64URL(public[33:]))
	if err := os.WriteFile(i.Keys, []byte(keys), 0o600); err != nil {
		t.Fatal(err)
	}
	return i
}

func base64URL(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

func (i *fakeIssuer) signToken(t *testing.T, subject string, groups int) string {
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
	text := base64URL([]byte(`{"alg":"ES256","kid":"1","typ":"JWT"}`)) + "." + base64URL(body)
	hash := sha256.Sum256([]byte(text))
	r, s, err := ecdsa.Sign(rand.Reader, i.key, hash[:])
	if err != nil {
		t.Fatal(err)
	}
	toBytes32 := func(n *big.Int) []byte { return n.FillBytes(make([]byte, 32)) }
	return text + "." + base64URL(append(toBytes32(r), toBytes32(s)...))
}

func TestIdentityProviderTokensWorkAsPasswords(t *testing.T) {
	issuer := newFakeIssuer(t)
	c := newTestCluster(t, &issuer.Issuer)
	c.kubectl(t, jwtRoleBinding, "apply", "-f", "-")
	eventually(t, "outsiders may connect", func() bool {
		p, err := c.access.Authenticate(t.Context(), auth.Credentials{
			Namespace: "im", Presence: "android", Kind: presences.Clients, ClientID: "dev-1", Password: []byte(issuer.signToken(t, "dev-1", 0)),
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
		token := issuer.signToken(t, x.subject, x.groups)
		for _, version := range []string{"311", "5"} {
			t.Run(x.name+", MQTT "+version, func(t *testing.T) {
				startProgram(t, nil, "mosquitto_pub", append(startCountingProxy(t, c.Addr()).clientFlags("im/android", token), "-V", version, "-i", wire.EscapeName(x.subject), "-t", heartbeatTopic, "-q", "1", "-n")...).waitForLine("^it ended well")
			})
		}
	}

	// Devices send the certificate of their manufacturer to every server.
	t.Run("a certificate of an unknown authority", func(t *testing.T) {
		dir := t.TempDir()
		cert, key := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
		certificatetest.New(t, "manufacturer").Issue("device-1", cert, key)
		w := c.newPodSandbox(t, "app", "app-1")
		w.startProgram(t, "mosquitto_pub", "-h", strings.Fields(serviceDNSNames[0])[0], "-p", "8883", "--cafile", "/run/rollcall/ca.crt", "--cert", cert, "--key", key,
			"-u", "im/android", "-P", issuer.signToken(t, "dev-2", 0), "-i", "dev-2", "-t", heartbeatTopic, "-q", "1", "-n").waitForLine("^it ended well")
	})
}

// unprovenAccount is a ServiceAccount with the permissions of the guide's Role.
const unprovenAccount = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: unproven, namespace: im}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: unproven, namespace: im}
rules: [{apiGroups: [rollcall.dev], resources: [presences/clients], verbs: [connect, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: unproven, namespace: im}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: unproven}
subjects: [{kind: ServiceAccount, name: unproven, namespace: im}]
`

func TestClientWithUnprovenIDWatchesAndLearnsWhyItIsNotOnline(t *testing.T) {
	c := newTestCluster(t, nil)
	c.kubectl(t, unprovenAccount, "apply", "-f", "-")
	c.waitUntilAuthorized(t, "workers", "unproven")

	o := startNodeJS(t, nil, `
import mqtt from 'mqtt'
const client = mqtt.connect('mqtt://' + process.argv[2], { protocolVersion: 5, username: 'im/workers', password: process.argv[3] })
client.on('connect', (connack) => {
  console.log('connected:', connack.properties.reasonString)
  client.subscribe('$rollcall/presence/im/workers/+')
})
client.on('message', (_, payload) => console.log(JSON.parse(payload).state))
`, c.Addr().String(), c.createToken(t, "unproven"))
	if got := o.waitForLine("^connected"); !strings.Contains(got, "doesn't prove its client ID") {
		t.Errorf("MQTT.js printed %q, want the cause", got)
	}
	o.waitForLine("^current$")
	if want := `level=WARN msg="Client can only watch.* client=mqttjs_\w+ user=system:serviceaccount:im:unproven`; !regexp.MustCompile(want).MatchString(c.log.String()) {
		t.Errorf("the log has no line like %s", want)
	}
}
