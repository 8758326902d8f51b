package podconns

import (
	"net"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets/namespacetest"
)

func TestKernelShowsTheBusyWorkersBehindAProxy(t *testing.T) {
	for name, tt := range map[string]struct {
		network, address    string
		begun, queued, want int
	}{
		"TCP":                       {"tcp", "127.0.0.1:9000", 3, 2, 3},
		"a Unix socket":             {"unix", "@app", 3, 2, 3},
		"TCP without a queue":       {"tcp", "127.0.0.1:9000", 3, 0, 0},
		"Unix without a queue":      {"unix", "@app", 3, 0, 0},
		"stopped while it was idle": {"unix", "@app", 0, 2, 0},
		"the main port":             {"tcp", "127.0.0.1:80", 3, 2, 0},
	} {
		t.Run(name, func(t *testing.T) {
			pod := namespacetest.New(t, "10.0.0.1/32")
			if err := sockets.RunInNamespace(pod, func() error { return sendRequests(t, tt.network, tt.address, tt.begun, tt.queued) }); err != nil {
				t.Fatal(err)
			}
			ns, err := sockets.Open(pod)
			if err != nil {
				t.Fatal(err)
			}
			defer ns.Close()
			if got, err := CountBusyWorkers(t.Context(), ns, testPod); got != tt.want || err != nil {
				t.Errorf("got %d busy workers (%v), want %d", got, err, tt.want)
			}
		})
	}
}

// sendRequests starts a server that reads some requests, and leaves the others in its accept queue.
func sendRequests(t *testing.T, network, address string, begun, queued int) error {
	listener, err := net.Listen(network, address)
	if err != nil {
		return err
	}
	t.Cleanup(func() { listener.Close() })
	for range begun + queued {
		proxy, err := net.Dial(network, address)
		if err != nil {
			return err
		}
		t.Cleanup(func() { proxy.Close() })
		if _, err := proxy.Write([]byte{1}); err != nil {
			return err
		}
	}
	for range begun {
		worker, err := listener.Accept()
		if err != nil {
			return err
		}
		t.Cleanup(func() { worker.Close() })
		if _, err := worker.Read(make([]byte, 1)); err != nil {
			return err
		}
	}
	return nil
}
