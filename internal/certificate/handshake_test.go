package certificate

import (
	"context"
	"crypto/tls"
	"net"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
)

func TestHungServersDontHoldUpOtherHandshakes(t *testing.T) {
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
	certificatetest.New(t, "test").Issue("rollcall", cert, key)
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	insecure := &tls.Config{InsecureSkipVerify: true} //nolint:gosec // it is the test's own server
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	hung, giveUp := context.WithCancel(ctx)
	var waiting sync.WaitGroup
	for range 4 * runtime.GOMAXPROCS(0) {
		ours, theirs := net.Pipe()
		waiting.Go(func() {
			if _, err := ClientHandshake(hung, ours, "hung:1", insecure); err == nil {
				t.Error("a server that says nothing completed a handshake")
			}
		})
		if _, err := theirs.Read(make([]byte, 1)); err != nil { // the handshake has begun
			t.Fatal(err)
		}
	}
	ours, theirs := net.Pipe()
	server := tls.Server(theirs, &tls.Config{Certificates: []tls.Certificate{pair}}) //nolint:gosec // the defaults are fine
	go func() { _ = server.HandshakeContext(ctx) }()
	client, err := ClientHandshake(ctx, ours, "other:1", insecure)
	if err != nil {
		t.Fatalf("the handshake with another server failed: %v", err)
	}
	client.NetConn().Close()
	giveUp()
	waiting.Wait()
	if free, waiting := handshakeLimiter.Stats(); free != runtime.GOMAXPROCS(0) || waiting != 0 {
		t.Errorf("at the end, %d turns are free and %d handshakes wait, want %d and 0", free, waiting, runtime.GOMAXPROCS(0))
	}
}
