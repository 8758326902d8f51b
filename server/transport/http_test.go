package transport

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/server/session"
)

// newTestHTTPListener returns a listener for requests.
func newTestHTTPListener(t *testing.T, blockingWrites bool) *httpListener {
	t.Helper()
	at, err := New(testConfig(session.NewClock(nil))).listen(HTTP, "127.0.0.1:0", Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { at.Close() })
	return &httpListener{at, t.Context(), false, blockingWrites}
}

func TestLongHTTPAnswerIsSentCompletely(t *testing.T) {
	l := newTestHTTPListener(t, true)
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	const long = 32 << 20 // more than the kernel buffers
	written := make(chan error, 1)
	go func() {
		_, err := c.Write(make([]byte, long))
		written <- errors.Join(err, c.Close())
	}()
	if n, err := io.Copy(io.Discard, client); n != long || err != nil {
		t.Errorf("got %d of %d bytes, error %v", n, long, err)
	}
	if err := <-written; err != nil {
		t.Error(err)
	}
}

func TestOnlyFirstHTTPRequestIsLimitedInSize(t *testing.T) {
	for name, l := range map[string]net.Listener{"HTTP": newTestHTTPListener(t, true), "WebSocket": newTestHTTPListener(t, false)} {
		t.Run(name, func(t *testing.T) {
			web := &http.Server{ConnContext: contextWithConn, ConnState: onConnState, ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if n, err := io.Copy(io.Discard, r.Body); n != 4*maxHTTPHeaderBytes || err != nil {
					t.Errorf("got %d bytes, error %v, want %d", n, err, 4*maxHTTPHeaderBytes)
				}
			})}
			defer web.Close()
			go func() { _ = web.Serve(l) }()
			client := &http.Client{Transport: &http.Transport{MaxConnsPerHost: 1}}
			defer client.CloseIdleConnections()
			for range 4 {
				got, err := client.Post("http://"+l.Addr().String(), "", bytes.NewReader(make([]byte, 4*maxHTTPHeaderBytes)))
				if err != nil {
					t.Fatal(err)
				}
				got.Body.Close()
			}
		})
	}
}

// http.Server ends after any error that it doesn't take for temporary.
func TestHTTPListenerSurvivesAcceptErrors(t *testing.T) {
	l := newTestHTTPListener(t, true)
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := l.socket.SetDeadline(time.Unix(1, 0)); err != nil { // makes Accept fail until the deadline is cleared
		t.Fatal(err)
	}
	recovery := time.AfterFunc(50*time.Millisecond, func() { _ = l.socket.SetDeadline(time.Time{}) })
	defer recovery.Stop()
	c, err := l.Accept()
	if err != nil {
		t.Fatalf("Accept failed after temporary errors: %v", err)
	}
	c.Close()
	l.Close()
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept on a closed listener: got error %v, want net.ErrClosed", err)
	}
}
