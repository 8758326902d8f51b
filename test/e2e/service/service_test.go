package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// waitTimeout limits how long a test waits for a condition.
const waitTimeout = 30 * time.Second

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// runInBackground runs f until the test ends, or end is called.
func runInBackground(t *testing.T, f func(context.Context) error) (end func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- f(ctx) }()
	done := false
	end = func() {
		if done {
			return
		}
		done = true
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(end)
	return end
}

// serviceFixture is a server and its clients.
type serviceFixture struct {
	t                                       *testing.T
	address, controlAddress, clientsAddress string
	stopServer                              func()
}

func startService(t *testing.T, protocol Protocol, count int) *serviceFixture {
	t.Helper()
	listener, control, clientsListener := listen(t), listen(t), listen(t)
	p := &serviceFixture{t: t, address: listener.Addr().String(), controlAddress: control.Addr().String(), clientsAddress: clientsListener.Addr().String()}
	p.stopServer = runInBackground(t, func(ctx context.Context) error {
		return Serve(ctx, ServerConfig{Name: "chat-0", Protocol: protocol, Listener: listener, ControlListener: control, SlowAnswerDelay: LateAnswerThreshold + 100*time.Millisecond})
	})
	runInBackground(t, func(ctx context.Context) error {
		return RunClients(ctx, ClientsConfig{Protocol: protocol, Address: listener.Addr().String(), Count: count, StartsPerSecond: 1000, RequestInterval: 10 * time.Millisecond, ControlListener: clientsListener})
	})
	return p
}

func (p *serviceFixture) setMode(m ServerMode) {
	p.t.Helper()
	if status, text := p.put("mode/" + string(m)); status != http.StatusNoContent {
		p.t.Fatalf("mode %s: %d %s", m, status, text)
	}
}

// put sends a command to the control port of the server, and returns the response.
func (p *serviceFixture) put(path string) (status int, text string) {
	p.t.Helper()
	r, err := http.NewRequestWithContext(p.t.Context(), http.MethodPut, fmt.Sprintf("http://%s/%s", p.controlAddress, path), http.NoBody)
	if err != nil {
		p.t.Fatal(err)
	}
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		p.t.Fatal(err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		p.t.Fatal(err)
	}
	return answer.StatusCode, string(body)
}

func (p *serviceFixture) clientRecords() []ClientRecord {
	p.t.Helper()
	r, err := http.NewRequestWithContext(p.t.Context(), http.MethodGet, "http://"+p.clientsAddress+"/clients", http.NoBody)
	if err != nil {
		p.t.Fatal(err)
	}
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		p.t.Fatal(err)
	}
	defer answer.Body.Close()
	var all []ClientRecord
	if err := json.NewDecoder(answer.Body).Decode(&all); err != nil {
		p.t.Fatal(err)
	}
	return all
}

// waitForAllClients waits until condition is true for every client.
func (p *serviceFixture) waitForAllClients(what string, condition func(ClientRecord) bool) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), waitTimeout)
	defer cancel()
	for {
		all := p.clientRecords()
		n := 0
		for _, c := range all {
			if condition(c) {
				n++
			}
		}
		if n == len(all) {
			return
		}
		if sleep(ctx, 20*time.Millisecond) != nil {
			p.t.Fatalf("%d of %d clients %s: %+v", n, len(all), what, all)
		}
	}
}

func forEachProtocol(t *testing.T, f func(t *testing.T, s Protocol)) {
	for _, s := range []Protocol{HTTP, GRPC, WebSocket} {
		t.Run(string(s), func(t *testing.T) { f(t, s) })
	}
	http.DefaultClient.CloseIdleConnections()
}

func TestClientsKeepConnectionsToDeadlockedServer(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s Protocol) {
		p := startService(t, s, 5)
		p.waitForAllClients("were answered", func(c ClientRecord) bool { return c.LastAnsweringPod == "chat-0" })
		p.setMode(ModeDeadlocked)
		from := time.Now()
		p.waitForAllClients("wait", func(c ClientRecord) bool { _, ok := c.AnswersResumedAt(from, time.Now()); return !ok })
		p.setMode(ModeHealthy)
		p.waitForAllClients("were answered again", func(c ClientRecord) bool {
			at, ok := c.AnswersResumedAt(from, time.Now())
			return ok && at.After(from)
		})
		for _, c := range p.clientRecords() {
			if len(c.BrokenConnsByPod) > 0 {
				t.Errorf("client %d lost connections: %v", c.ID, c.BrokenConnsByPod)
			}
		}
	})
}

func TestSlowServerAnswersLate(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s Protocol) {
		p := startService(t, s, 3)
		p.waitForAllClients("were answered", func(c ClientRecord) bool { return c.LastAnsweringPod == "chat-0" })
		p.setMode(ModeSlow)
		p.waitForAllClients("were answered late", func(c ClientRecord) bool {
			last := c.Events[len(c.Events)-1]
			return last.Error == "" && last.Latency > LateAnswerThreshold
		})
	})
}

func TestServerNotAcceptingKeepsExistingConnections(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s Protocol) {
		p := startService(t, s, 3)
		p.waitForAllClients("were answered", func(c ClientRecord) bool { return c.LastAnsweringPod == "chat-0" })
		p.setMode(ModeNotAccepting)
		late := listen(t)
		runInBackground(t, func(ctx context.Context) error {
			return RunClients(ctx, ClientsConfig{Protocol: s, Address: p.address, Count: 2, StartsPerSecond: 1000, RequestInterval: 10 * time.Millisecond, ControlListener: late})
		})
		first := *p
		p.clientsAddress = late.Addr().String()
		p.waitForAllClients("wait", func(c ClientRecord) bool { return !c.WaitingSince.IsZero() })
		before := first.clientRecords()
		first.waitForAllClients("were answered 20 times more, on the connection that they had", func(c ClientRecord) bool {
			return c.AnswersByPod["chat-0"] >= before[c.ID].AnswersByPod["chat-0"]+20 && len(c.BrokenConnsByPod) == 0
		})
		// The server was already waiting in Accept, so it got one of these connections. It must not answer.
		p.waitForAllClients("have no answer", func(c ClientRecord) bool { return len(c.AnswersByPod) == 0 })
		p.setMode(ModeHealthy)
		p.waitForAllClients("were answered", func(c ClientRecord) bool { return c.AnswersByPod["chat-0"] > 0 })
	})
}

func TestCPUBurstKeepsConnections(t *testing.T) {
	p := startService(t, HTTP, 3)
	defer http.DefaultClient.CloseIdleConnections()
	p.waitForAllClients("were answered", func(c ClientRecord) bool { return c.LastAnsweringPod == "chat-0" })
	began := time.Now()
	if status, text := p.put("burst/100ms"); status != http.StatusNoContent || time.Since(began) < 100*time.Millisecond {
		t.Errorf("a burst of 100 ms was answered by %d %s after %s", status, text, time.Since(began))
	}
	before := p.clientRecords()
	p.waitForAllClients("were answered after it, on the connection that they had", func(c ClientRecord) bool {
		return c.AnswersByPod["chat-0"] > before[c.ID].AnswersByPod["chat-0"] && len(c.BrokenConnsByPod) == 0
	})
	for _, length := range []string{"long", "0s", "-1s", "1h"} {
		if status, text := p.put("burst/" + length); status != http.StatusBadRequest || !strings.Contains(text, "at most 10s") {
			t.Errorf("a burst of %q was answered by %d %s", length, status, text)
		}
	}
}

func TestClientsCountConnectionsClosedByServer(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s Protocol) {
		p := startService(t, s, 5)
		p.waitForAllClients("were answered", func(c ClientRecord) bool { return c.LastAnsweringPod == "chat-0" })
		p.stopServer()
		p.waitForAllClients("noticed", func(c ClientRecord) bool { return c.BrokenConnsByPod["chat-0"] == 1 })
	})
}

func TestErrorsSayWhatToChange(t *testing.T) {
	l := listen(t)
	defer l.Close()
	for _, c := range []struct {
		name string
		err  error
		want string
	}{
		{"a server without a name", Serve(t.Context(), ServerConfig{Listener: l, ControlListener: l, Protocol: HTTP, SlowAnswerDelay: 1}), "name is required"},
		{"an unknown protocol", Serve(t.Context(), ServerConfig{Name: "x", Listener: l, ControlListener: l, Protocol: "french", SlowAnswerDelay: 1}), "use http, grpc, websocket or engine"},
		{"no clients", RunClients(t.Context(), ClientsConfig{Address: "x", ControlListener: l, Protocol: HTTP, RequestInterval: 1, StartsPerSecond: 1}), "must be above 0"},
		{"units with gRPC", RunClients(t.Context(), ClientsConfig{Address: "x", ControlListener: l, Protocol: GRPC, RequestInterval: 1, StartsPerSecond: 1, Count: 1, WorkUnitsPerAnswer: 5}), "only http supports it"},
		{"an unknown mode", newWorker(1).setMode("sleepy"), "use well, deadlocked"},
	} {
		if c.err == nil || !strings.Contains(c.err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, c.err, c.want)
		}
	}
}

func TestServerWaitsForItsDependency(t *testing.T) {
	var down atomic.Bool
	down.Store(true)
	store := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		if down.Load() {
			rw.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer store.Close()
	w := newWorker(time.Second)
	w.upstream = newUpstreamService(strings.TrimPrefix(store.URL, "http://"))
	defer w.upstream.client.CloseIdleConnections()
	brief, cancel := context.WithTimeout(t.Context(), 150*time.Millisecond)
	defer cancel()
	if err := w.doWork(brief, 1); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("while the other server is down, the answer is %v", err)
	}
	down.Store(false)
	if err := w.doWork(t.Context(), 1); err != nil {
		t.Errorf("then it is %v", err)
	}
}

func TestWorkPerAnswerCanBeMultiplied(t *testing.T) {
	p := startService(t, HTTP, 1)
	defer http.DefaultClient.CloseIdleConnections()
	for path, want := range map[string]int{"work/8": http.StatusNoContent, "work/0": http.StatusBadRequest, "work/1001": http.StatusBadRequest, "work/much": http.StatusBadRequest} {
		if status, text := p.put(path); status != want {
			t.Errorf("%s was answered by %d %s, want %d", path, status, text, want)
		}
	}
	w := newWorker(time.Second)
	if w.currentWorkFactor() != 1 {
		t.Errorf("by default, work is multiplied by %d, want 1", w.currentWorkFactor())
	}
	if err := w.setWorkFactor(8); err != nil || w.currentWorkFactor() != 8 {
		t.Errorf("work is multiplied by %d (error %v), want 8", w.currentWorkFactor(), err)
	}
}
