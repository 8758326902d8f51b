package access

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	"github.com/go-jose/go-jose/v4"
	"github.com/prometheus/client_golang/prometheus"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
)

// The tokens come from an identity provider outside the cluster.
func TestClientIDMustMatchExternalToken(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t)
	s := newSigner(t, "1")
	set, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{newSigner(t, "0").publicKey(), s.publicKey()}})
	cluster.mustSucceed(err)
	file := filepath.Join(t.TempDir(), "jwks.json")
	cluster.mustSucceed(os.WriteFile(file, set, 0o600))
	config, err := cluster.controlPlane.RESTConfig("rollcall-server")
	cluster.mustSucceed(err)
	outside, err := New(Config{
		Kubernetes: config, Namespace: "rollcall-system", Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
		Outside: &Issuer{Name: "https://idp.test", Audience: "rollcall", Keys: file},
	})
	cluster.mustSucceed(err)
	cluster.bindRole("im", "rollcall-client", rbacv1.Subject{Kind: rbacv1.GroupKind, APIGroup: rbacv1.GroupName, Name: jwtUsersGroup})

	st, err := store.Open(t.Context(), store.Config{Endpoints: storetest.StartEtcd(t), Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()})
	cluster.mustSucceed(err)
	defer st.Close()
	at, err := server.New(server.Config{
		Name: "a", Namespace: "rollcall-system", Incarnation: "a.1", Listen: "127.0.0.1:0", Capacity: 100,
		Store: st, Presences: androidPresence{}, Authenticator: outside, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	cluster.mustSucceed(err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 2)
	go func() { ended <- outside.Run(ctx) }()
	go func() { ended <- at.Run(ctx) }()
	defer func() { cancel(); cluster.mustSucceed(<-ended); cluster.mustSucceed(<-ended) }()
	cluster.eventually("the server is ready", func() bool { return at.Ready() == nil && outside.Ready() == nil })

	connect := func(id, sub string) error {
		conn, err := net.Dial("tcp", at.Addr().String())
		cluster.mustSucceed(err)
		defer conn.Close()
		now := time.Now().Unix()
		token := s.sign(t, claims{"iss": "https://idp.test/", "aud": "rollcall", "sub": sub, "iat": now, "exp": now + 3600})
		_, err = paho.NewClient(paho.ClientConfig{Conn: packets.NewThreadSafeConn(conn)}).Connect(t.Context(), &paho.Connect{
			ClientID: id, KeepAlive: 30, CleanStart: true, Username: "im/android", UsernameFlag: true, Password: []byte(token), PasswordFlag: true,
		})
		return err
	}
	cluster.eventually("the grant is known", func() bool { return connect("alice", "alice") == nil })
	for _, sub := range realisticSubjects {
		if err := connect(wire.EscapeName(sub)+":tab", sub); err != nil {
			t.Errorf("%q: %v", sub, err)
		}
	}
	if connect("alice.smith", "alice") == nil {
		t.Error("alice connects as alice.smith")
	}

	// Without a claim for groups, rights are rechecked by the name alone.
	if got := outside.Revalidate("im", "android", "jwt:alice"); !got.Has(auth.Connect) || outside.principalCache.byName.len() > 0 {
		t.Errorf("alice has the rights %q with %d cached principals, want connect with none", formatRights(got), outside.principalCache.byName.len())
	}
	cluster.mustSucceed(cluster.client.RbacV1().RoleBindings("im").Delete(t.Context(), "rollcall-client", metav1.DeleteOptions{}))
	cluster.eventually("alice has lost her rights", func() bool { return outside.Revalidate("im", "android", "jwt:alice") == 0 })
}
