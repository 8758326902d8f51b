package store

import (
	"crypto/tls"
	"net"
	"path/filepath"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
)

// etcd may get certificates of a new authority while Rollcall is running.
func TestNewCAOfEtcdIsTrustedWithoutRestart(t *testing.T) {
	dir := t.TempDir()
	authority := func(name string) string {
		a, path := certificatetest.New(t, name), filepath.Join(dir, name)
		a.WriteCACert(path)
		a.Issue(name, path+".crt", path+".key")
		return path
	}
	before, after := authority("before"), authority("after")
	trusted := before
	creds := handshaker{cfg: Config{TLS: func() *tls.Config { return loadCertificates(t, certificate.Config{CAFile: trusted}).ClientConfig("") }}}.Clone()

	pair, err := tls.LoadX509KeyPair(after+".crt", after+".key")
	if err != nil {
		t.Fatal(err)
	}
	etcd := &tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{"h2"}}
	listener, err := tls.Listen("tcp", "127.0.0.1:0", etcd)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			_ = c.(*tls.Conn).Handshake()
			_ = c.Close()
		}
	}()
	handshake := func() error {
		conn, err := net.Dial("tcp", listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, _, err = creds.ClientHandshake(t.Context(), "localhost:2379", conn)
		return err
	}
	if err := handshake(); err == nil {
		t.Error("accepted a certificate of an authority that isn't trusted")
	}
	trusted = after
	if err := handshake(); err != nil {
		t.Errorf("after the trusted authority was replaced: %v", err)
	}
}

func loadCertificates(t *testing.T, cfg certificate.Config) *certificate.Reloader {
	t.Helper()
	f, err := certificate.NewReloader(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return f
}
