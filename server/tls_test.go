package server_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
)

// revokingAuthenticator authenticates clients by their certificates and passwords, and can revoke their
// rights.
type revokingAuthenticator struct {
	passwordAuthenticator
	revokedPrincipal atomic.Pointer[string]
	revalidations    atomic.Int64
}

func (d *revokingAuthenticator) Authenticate(ctx context.Context, c auth.Credentials) (auth.Principal, error) {
	if c.Certificate != nil && len(c.Password) == 0 {
		return auth.Principal{Name: c.Certificate.Subject.CommonName, Rights: auth.Connect}, nil
	}
	return d.passwordAuthenticator.Authenticate(ctx, c)
}

func (d *revokingAuthenticator) Revalidate(_, _, principal string) auth.Rights {
	d.revalidations.Add(1)
	if r := d.revokedPrincipal.Load(); r != nil && *r == principal {
		return 0
	}
	return auth.AllRights
}

// testPKI has the certificates of a server and a client.
type testPKI struct {
	authority             *certificatetest.Authority
	cert, key, ca         string
	server, client        *certificate.Reloader
	clientCert, clientKey string
}

func newPKI(t testing.TB) *testPKI {
	t.Helper()
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	p := &testPKI{authority: certificatetest.New(t, "test"), cert: in("tls.crt"), key: in("tls.key"), ca: in("ca.crt"), clientCert: in("client.crt"), clientKey: in("client.key")}
	p.authority.WriteCACert(p.ca)
	p.authority.Issue("rollcall", p.cert, p.key)
	p.authority.Issue("car-1", p.clientCert, p.clientKey)
	files := func(c certificate.Config) *certificate.Reloader {
		c.Logger = testLogger(t)
		f, err := certificate.NewReloader(c)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	p.server = files(certificate.Config{CertFile: p.cert, KeyFile: p.key, CAFile: p.ca})
	p.client = files(certificate.Config{CertFile: p.clientCert, KeyFile: p.clientKey, CAFile: p.ca})
	return p
}

// dialTLS is like connectMQTT5, but over TLS.
func dialTLS(t *testing.T, addr string, config *tls.Config, change ...func(*paho.Connect)) *mqtt5Client {
	t.Helper()
	conn, err := net.DialTimeout("tcp", addr, testTimeout)
	if err != nil {
		t.Fatal(err)
	}
	secure, err := certificate.ClientHandshake(t.Context(), conn, addr, config)
	if err != nil {
		t.Fatal(err)
	}
	c := &mqtt5Client{conn: secure, disconnects: make(chan *paho.Disconnect, 8)}
	c.Client = paho.NewClient(paho.ClientConfig{
		Conn:               packets.NewThreadSafeConn(secure),
		PacketTimeout:      testTimeout,
		OnServerDisconnect: func(d *paho.Disconnect) { c.disconnects <- d },
		OnClientError:      func(error) { c.disconnects <- nil },
	})
	cp := &paho.Connect{ClientID: "c", KeepAlive: 5, CleanStart: true, UsernameFlag: true, Username: "im/phone", Properties: &paho.ConnectProperties{}}
	for _, f := range change {
		f(cp)
	}
	c.connack, c.connectErr = c.Client.Connect(t.Context(), cp)
	t.Cleanup(func() { secure.Close() })
	return c
}

func withPassword(p string) func(*paho.Connect) {
	return func(c *paho.Connect) { c.PasswordFlag, c.Password = true, []byte(p) }
}

func TestClientsConnectOverTLS(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	files := newPKI(t)
	a := startServer(t, etcd.Endpoints(), "a", func(c *server.Config) {
		c.Authenticator, c.ListenTLS, c.TLS = &revokingAuthenticator{}, "127.0.0.1:0", files.server.ServerConfig(false)
	})
	addr := a.AddrTLS().String()
	plain, err := certificate.NewReloader(certificate.Config{CAFile: files.ca, Logger: testLogger(t)})
	if err != nil {
		t.Fatal(err)
	}

	c := dialTLS(t, addr, plain.ClientConfig(""), withClientID("c"), withPassword("alice"))
	if c.connectErr != nil {
		t.Fatal(c.connectErr)
	}
	for i := range 20 { // some packets are longer than what a server reads at once
		payload := fmt.Appendf(nil, `{"attributes":{"text":%q}}`, strings.Repeat("x", 40*i))
		if _, err := c.Publish(t.Context(), &paho.Publish{QoS: 1, Topic: "$rollcall/beat", Payload: payload}); err != nil {
			t.Fatal(err)
		}
	}
	awaitOnline(t, a, "phone", "c")
	second := dialTLS(t, addr, plain.ClientConfig(""), withClientID("c"), withPassword("alice"))
	if d := c.awaitDisconnect(t); d.ReasonCode != 0x8E {
		t.Errorf("the first connection got DISCONNECT %#x, want session taken over", d.ReasonCode)
	}
	if err := second.Disconnect(&paho.Disconnect{}); err != nil {
		t.Fatal(err)
	}

	car := dialTLS(t, addr, files.client.ClientConfig(""), withClientID("car-1"))
	if car.connectErr != nil {
		t.Fatalf("with a certificate: %v", car.connectErr)
	}
	awaitOnline(t, a, "phone", "car-1")
	if s, _ := readSession(t, a.store, "phone", "car-1"); s.Principal != "car-1" {
		t.Errorf("the principal is %q, want the certificate's name, car-1", s.Principal)
	}
	if nobody := dialTLS(t, addr, plain.ClientConfig(""), withClientID("car-1")); nobody.connectErr == nil {
		t.Error("a client without a certificate and a token was accepted")
	}

	stranger, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer stranger.Close()
	if _, err := stranger.Write(connect5Packet("c", "im/phone", "alice", 5)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "plain MQTT on the port for TLS is refused", func() bool { return a.refusalCount("tls") == 1 })
	mustConnect(t, a.addr(), withClientID("plain"))

	other := certificatetest.New(t, "another")
	other.Issue("rollcall", files.cert, files.key)
	eventually(t, "the server shows its new certificate", func() bool {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, err = certificate.ClientHandshake(t.Context(), conn, addr, plain.ClientConfig(""))
		return err != nil
	})
	a.stop()
	if d := car.awaitDisconnect(t); d.ReasonCode != 0x8B {
		t.Errorf("when the server stopped, the client got DISCONNECT %#x, want server shutting down", d.ReasonCode)
	}
}

func TestRevokedPermissionEndsSessions(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	d := &revokingAuthenticator{}
	a := startServer(t, etcd.Endpoints(), "a", func(c *server.Config) { c.Authenticator, c.RevalidateEvery = d, 20*time.Millisecond })
	alice := mustConnect(t, a.addr(), withClientID("a1"), withToken("alice"))
	second := mustConnect(t, a.addr(), withClientID("a2"), withToken("alice"))
	mustConnect(t, a.addr(), withClientID("b"), withToken("bob"))
	awaitOnline(t, a, "phone", "a1")
	before := d.revalidations.Load()
	eventually(t, "the server has checked the rights again", func() bool { return d.revalidations.Load() > before })

	who := "alice"
	d.revokedPrincipal.Store(&who)
	for _, c := range []*mqtt5Client{alice, second} {
		if got := c.awaitDisconnect(t); got.ReasonCode != 0x87 {
			t.Errorf("got DISCONNECT %#x, want not authorized", got.ReasonCode)
		}
	}
	eventually(t, "alice's client is offline", func() bool { s, _ := readSession(t, a.store, "phone", "a1"); return s.Offline })
	if n := a.metricValue("rollcall_server_revoked_total", "", ""); n != 2 {
		t.Errorf("%v sessions were ended, want 2", n)
	}
	if n := a.metricValue("rollcall_server_sessions", "kind", "client"); n != 1 {
		t.Errorf("%v sessions are left, want bob's", n)
	}
}
