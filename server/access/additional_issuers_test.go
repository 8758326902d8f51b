package access

import (
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/go-jose/go-jose/v4"
	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/rollcall-dev/rollcall/server/auth"
)

// resignToken signs a token again with another issuer name, as the API server would have before its issuer
// was renamed.
func (cluster *testCluster) resignToken(token, issuer string) string {
	cluster.t.Helper()
	parts := strings.Split(token, ".")
	decode := func(part string, into any) {
		raw, err := base64.RawURLEncoding.DecodeString(part)
		cluster.mustSucceed(err)
		cluster.mustSucceed(json.Unmarshal(raw, into))
	}
	var header struct {
		KeyID string `json:"kid"`
	}
	c := claims{}
	decode(parts[0], &header)
	decode(parts[1], &c)
	c["iss"] = issuer
	raw, err := os.ReadFile(filepath.Join(cluster.controlPlane.Dir(), "pki", "serviceaccount.key"))
	cluster.mustSucceed(err)
	block, _ := pem.Decode(raw)
	private, err := parseECKey(block.Bytes)
	cluster.mustSucceed(err)
	return signToken(cluster.t, jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: private, KeyID: header.KeyID}}, c)
}

func parseECKey(der []byte) (*ecdsa.PrivateKey, error) {
	if key, err := x509.ParseECPrivateKey(der); err == nil {
		return key, nil
	}
	key, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, err
	}
	private, ok := key.(*ecdsa.PrivateKey)
	if !ok {
		return nil, errors.New("not an ECDSA key")
	}
	return private, nil
}

// After its issuer was renamed, a cluster accepts tokens with the old name until they expire,
// but publishes only the new name.
func TestTokensOfFormerClusterIssuerAreAccepted(t *testing.T) {
	const former, never = "https://former.example.org", "https://never.example.org"
	cluster := startCluster(t, "--service-account-issuer="+former)
	cluster.bindRole("im", "rollcall-client", rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: "im", Name: "app"})
	token := cluster.podToken("im", "app", "app-1", "n1", "rollcall")

	cluster.eventually("a token of the former issuer is accepted", func() bool {
		p, err := cluster.authenticate("app-1", cluster.resignToken(token, former))
		return err == nil && p.Rights.Has(auth.Connect)
	})
	cluster.eventually("a token of an issuer that the cluster doesn't accept is refused", func() bool {
		_, err := cluster.authenticate("app-1", cluster.resignToken(token, never))
		if err == nil {
			t.Fatal("a token of an unknown issuer is accepted")
		}
		return errors.Is(err, auth.ErrCredentials)
	})
	cluster.controlPlane.APIServer.Kill()
	if _, err := cluster.authenticate("app-1", cluster.resignToken(token, former)); err != nil {
		t.Errorf("a token of the former issuer is refused while the API server is down: %v", err)
	}
}
