package sampler

import (
	"context"
	"io"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/sever"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// A client occupies the only worker of an application. Observers have to wait, and would report a hang
// after 1.4 s. The sampler must report by then that the application works.
func TestBusyApplicationWithOneWorkerIsReportedAsWorking(t *testing.T) {
	t.Parallel()
	pod := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32", "10.9.0.99/32")
	dir := t.TempDir()
	namespacetest.BindMount(t, pod, dir, "cni-pod")
	l := namespacetest.Listen(t, pod, "tcp", "[::]:8080")
	client := namespacetest.Dial(t, pod, "10.9.0.2", "10.9.0.1:8080")
	worker, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer worker.Close()
	go func() { _, _ = io.Copy(worker, worker) }() // until the connection is closed

	reported := make(chan wire.Observation, 100)
	w := &podWatcher{
		handover: noHandover,
		target:   Target{PodKey: "shop/web-0", Port: 8080, Window: time.Second, Addresses: []netip.Addr{netip.MustParseAddr("10.9.0.1")}},
		openNamespace: func(ctx context.Context, a []netip.Addr) (podSockets, error) {
			return uncounted(sever.Enter(ctx, dir, a))
		},
		observerAddresses: func() map[netip.Addr]bool { return map[netip.Addr]bool{netip.MustParseAddr("10.9.0.99"): true} },
		isMovingClients:   func() bool { return false }, isPodSuspect: func() bool { return false }, doesControllerNeedScans: func() bool { return false },
		publish: func(o wire.Observation) { reported <- o },
		log:     slog.New(slog.DiscardHandler), onFullScan: func() {}, onWakeup: func(time.Time, time.Time) {},
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.run(ctx)
	}()
	defer func() {
		stop()
		<-done
	}()
	requestTicker := time.NewTicker(100 * time.Millisecond)
	defer requestTicker.Stop()
	waitUntil := func(result wire.ProbeResult) {
		t.Helper()
		for deadline := time.After(waitTimeout); ; {
			select {
			case <-requestTicker.C:
				if _, err := client.Write([]byte("?")); err != nil {
					t.Fatal(err)
				}
			case o := <-reported:
				if o.Result == result {
					return
				}
			case <-deadline:
				t.Fatalf("got no report of band %s within %v", result, waitTimeout)
			}
		}
	}
	waitUntil(wire.ProbeOK)
	observer := namespacetest.Dial(t, pod, "10.9.0.99", "10.9.0.1:8080")
	if _, err := observer.Write([]byte("?")); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	waitUntil(wire.ProbeWorkersBusy)
	t.Logf("reported after %v", time.Since(began))
	next, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	next.Close()
	waitUntil(wire.ProbeOK)
}
