//go:build linux

package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	rbacclient "k8s.io/client-go/kubernetes/typed/rbac/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/access"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

const (
	tokenIssuerName = "https://issuer.test"
	// The server finds these files beside its certificate.
	issuerKeysFile, kubeconfigFile = "jwks.json", "kubeconfig"
	// revalidationInterval is so short that the server rechecks all rights before its memory is read.
	revalidationInterval = 3 * time.Second
)

// userTokens gives each user a JWT.
type userTokens struct {
	devicesPerUser int
	// groupsClaim names the claim from which the server takes the groups. If it is empty, the server ignores them.
	groupsClaim string
	key         *ecdsa.PrivateKey
	// connectPackets has a CONNECT for each client. Signing them in advance keeps that out of the measurement.
	connectPackets [][]byte
}

// serverWithUsers returns a heartbeat server that verifies tokens, and reads its clients' rights from a real API server.
func serverWithUsers(name string, u *userTokens) serverUnderTest {
	return serverUnderTest{name: name, isOptional: true, start: u.startServer, newLoadGenerator: func(address string) (loadGenerator, error) {
		return newTCPLoadWith(address, func(client int) []byte { return u.connectPackets[client] })
	}}
}

func (u *userTokens) startServer(ctx context.Context, p benchConfig) (*serverProcess, error) {
	if u.key == nil {
		if err := u.sign(max(p.connectionCount, p.warmupClients)); err != nil {
			return nil, err
		}
	}
	plane, err := controlplane.Start(ctx, controlplane.Config{})
	if err != nil {
		return nil, err
	}
	s, err := startServerDependencies(ctx)
	if err != nil {
		return nil, errors.Join(err, plane.Stop())
	}
	stop := func() error { return errors.Join(s.stop(), plane.Stop()) }
	if err := errors.Join(allowUsersToConnect(ctx, plane), u.writeServerFiles(s.certDir, plane)); err != nil {
		return nil, errors.Join(err, stop())
	}
	p.groupsClaim = u.groupsClaim
	r, err := s.startRollcall(ctx, p, "rollcall-jwt", "server-0", stop)
	if err != nil {
		return nil, errors.Join(err, stop())
	}
	r.etcd = s.etcd
	return r, nil
}

// sign creates the key and the CONNECTs. A user's devices don't connect one after the other.
func (u *userTokens) sign(clients int) (err error) {
	if u.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		return err
	}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: u.key}, nil)
	if err != nil {
		return err
	}
	users := (clients + u.devicesPerUser - 1) / u.devicesPerUser
	for i := range clients {
		user := fmt.Sprintf("user-%06d", i%users)
		token, err := jwt.Signed(signer).Claims(jwt.Claims{
			Issuer: tokenIssuerName, Audience: jwt.Audience{access.DefaultAudience}, Subject: user, Expiry: jwt.NewNumericDate(time.Now().Add(24 * time.Hour)),
		}).Claims(map[string]any{"groups": []string{"customers", fmt.Sprint("region-", i%users%10)}}).Serialize()
		if err != nil {
			return err
		}
		u.connectPackets = append(u.connectPackets, encodeConnect(fmt.Sprintf("%s:%d", user, i/users), token))
	}
	return nil
}

func (u *userTokens) writeServerFiles(dir string, plane *controlplane.ControlPlane) error {
	keys, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: u.key.Public()}}})
	if err != nil {
		return err
	}
	return errors.Join(os.WriteFile(filepath.Join(dir, issuerKeysFile), keys, 0o600), os.Symlink(plane.AdminKubeconfig(), filepath.Join(dir, kubeconfigFile)))
}

func allowUsersToConnect(ctx context.Context, plane *controlplane.ControlPlane) error {
	client, err := rbacclient.NewForConfig(plane.AdminConfig())
	if err != nil {
		return err
	}
	name := metav1.ObjectMeta{Name: "bench-users"}
	_, roleErr := client.ClusterRoles().Create(ctx, &rbacv1.ClusterRole{ObjectMeta: name, Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{"rollcall.dev"}, Resources: []string{"presences/clients"}, Verbs: []string{"connect"}},
	}}, metav1.CreateOptions{})
	_, err = client.ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
		ObjectMeta: name, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: name.Name}, Subjects: []rbacv1.Subject{{Kind: rbacv1.GroupKind, Name: "rollcall:jwts"}},
	}, metav1.CreateOptions{})
	return errors.Join(roleErr, err)
}

// requireUserTokens makes a server accept only the tokens of userTokens. It returns when keys and roles are loaded.
func requireUserTokens(ctx context.Context, config *server.Config, dir, groupsClaim string) error {
	kubernetes, err := clientcmd.BuildConfigFromFlags("", filepath.Join(dir, kubeconfigFile))
	if err != nil {
		return err
	}
	a, err := access.New(access.Config{
		Kubernetes: kubernetes, Namespace: config.Namespace, Logger: config.Logger, Registerer: config.Registerer,
		Outside: &access.Issuer{Name: tokenIssuerName, Audience: access.DefaultAudience, Keys: filepath.Join(dir, issuerKeysFile), Groups: groupsClaim},
	})
	if err != nil {
		return err
	}
	go func() { _ = a.Run(ctx) }() // it ends only with the context
	config.Authenticator, config.RevalidateEvery = a, revalidationInterval
	return pollUntil(ctx, responseTimeout, 20*time.Millisecond, func() bool { return a.Ready() == nil })
}

func pollUntil(ctx context.Context, timeout, interval time.Duration, condition func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for !condition() {
		if err := sleep(ctx, interval); err != nil {
			return err
		}
	}
	return nil
}
