package server_test

import (
	"crypto/tls"
	"errors"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
)

// A server can answer its clients at once while handshakes wait. Other servers must learn that, or they report
// the waiting clients as offline.
func TestServerRecordShowsWaitingHandshakes(t *testing.T) {
	t.Parallel()
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	defer release()
	a := startServer(t, storetest.Start(t).Endpoints(), "a", func(c *server.Config) {
		c.ListenTLS, c.GapAfter = "127.0.0.1:0", time.Second
		c.TLS = &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			<-released
			return nil, errors.New("no certificate")
		}}
	})
	for range runtime.GOMAXPROCS(0) + 1 { // more handshakes than the server has slots
		conn := tls.Client(dialRaw(t, a.AddrTLS().String()).conn, &tls.Config{MinVersion: tls.VersionTLS12, ServerName: "rollcall"})
		go func() { _ = conn.HandshakeContext(t.Context()) }()
	}
	eventually(t, "the record shows that handshakes wait", func() bool { return readServerRecord(t, a.store, a.name).NewClientsWait })
	release()
	eventually(t, "the record shows that none waits", func() bool { return !readServerRecord(t, a.store, a.name).NewClientsWait })
}
