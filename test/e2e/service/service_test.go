package service

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// runInBackground runs f until the test ends.
func runInBackground(t *testing.T, f func(context.Context) error) {
	var running sync.WaitGroup
	running.Go(func() {
		if err := f(t.Context()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// startClient starts one client, and returns a function that waits for its next event.
func startClient(t *testing.T, kind string, l net.Listener) (nextEvent func() string) {
	reader, writer := io.Pipe()
	runInBackground(t, func(ctx context.Context) error {
		return RunClients(ctx, writer, ClientsConfig{Kind: kind, Address: l.Addr().String(), Path: "/work", Count: 1, Interval: 20 * time.Millisecond})
	})
	t.Cleanup(func() { reader.Close() })
	lines := bufio.NewScanner(reader)
	return func() string {
		lines.Scan()
		return strings.Join(strings.Fields(lines.Text())[2:], " ")
	}
}

func TestClientsNameTheServerThatAnswers(t *testing.T) {
	for kind, protocol := range map[string]string{"post": "http", "fresh": "engine", "http": "http", "scrape": "http", "grpc": "grpc", "grpc-stream": "grpc"} {
		t.Run(kind, func(t *testing.T) {
			l := listen(t)
			runInBackground(t, func(ctx context.Context) error {
				return Serve(ctx, ServerConfig{Name: "web-1", Protocol: protocol, Listener: l})
			})
			next := startClient(t, kind, l)
			if got := next() + ", " + next() + ", " + next(); got != "asks, gets web-1, asks" {
				t.Errorf("got the events %q", got)
			}
		})
	}
}

func TestClientReportsAnIdleConnectionThatEndsUnlessItWasAnnounced(t *testing.T) {
	for _, tt := range []struct {
		header   string
		interval time.Duration
		want     error
	}{{"keep-alive", time.Hour, io.EOF}, {"close", 0, nil}} {
		l := listen(t)
		runInBackground(t, func(context.Context) error {
			conn, err := l.Accept()
			if err != nil {
				return err
			}
			defer conn.Close()
			if request, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
				_, _ = io.Copy(io.Discard, request.Body)
			}
			_, err = io.WriteString(conn, "HTTP/1.1 200 OK\r\nConnection: "+tt.header+"\r\nContent-Length: 3\r\n\r\nweb")
			return err
		})
		c := client{Address: l.Addr().String(), Path: "/work", Interval: tt.interval, log: log.New(io.Discard, "", 0)}
		if err := c.postOnOneConnection(t.Context()); !errors.Is(err, tt.want) {
			t.Errorf("After Connection: %s, got the error %v, want %v", tt.header, err, tt.want)
		}
	}
}

func TestLockedServerPassesItsHealthCheck(t *testing.T) {
	w, file := newWorker(), filepath.Join(t.TempDir(), "web")
	_, changed := w.currentFault()
	runInBackground(t, func(ctx context.Context) error { w.followFaultFile(ctx, file); return nil })
	if err := os.WriteFile(file, []byte(FaultLocked), 0o644); err != nil {
		t.Fatal(err)
	}
	<-changed
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if health, work := w.checkHealth(ended), w.work(ended); health != nil || work == nil {
		t.Errorf("The health check returns %v, and the work %v. Want only the work to wait for its context", health, work)
	}
}
