package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/test/e2e/capture"
)

// mosquittoLease is 1.5 keepalives, plus the default of clients.grace.
const mosquittoLease = mosquittoKeepAliveSeconds*time.Second*3/2 + 5*time.Second

func isMosquitto(client string) bool { return strings.HasPrefix(client, mosquittoPodName+"-") }

// capturePings starts to capture which pings reach a server. With packet loss, TCP can delay a ping beyond its lease.
// excuse ends the capture, and excuses each mosquitto_sub that went offline for that reason. A client of the SDK has no
// excuse, because it must change its server in time.
func (s *faultScenario) capturePings(server *corev1.Pod) (excuse func()) {
	s.t.Helper()
	cmd, err := s.faults.CommandInNodeNetwork(s.t.Context(), server.Spec.NodeName, capture.Command(server.Status.PodIP, serverPort)...)
	s.must(err)
	stop, err := capture.Start(cmd)
	s.must(err)
	s.t.Cleanup(func() { _, _ = stop() })
	hadMosquitto := slices.ContainsFunc(s.sessions.onlineClientIDs(server.Name), isMosquitto)
	// The capture must have each client's last ping before the fault.
	s.must(sleep(s.t.Context(), (mosquittoKeepAliveSeconds+3)*time.Second))

	return func() {
		// A delayed ping can still miss its lease after the repair.
		s.must(sleep(s.t.Context(), mosquittoLease-time.Since(s.repairedAt)))
		output, err := stop()
		s.must(err)
		s.must(os.WriteFile(filepath.Join(*outputDir, "packet-loss-capture.txt"), []byte(output), 0o644))
		ofSDK, ofMosquitto := capture.Parse(output, s.clientPodIP(sdkPodName)), capture.Parse(output, s.clientPodIP(mosquittoPodName))
		s.result.addObservation("data reached the server %d times from the SDK, and %d times from mosquitto_sub", ofSDK.Arrivals(), ofMosquitto.Arrivals())
		if ofSDK.Arrivals() == 0 || hadMosquitto && ofMosquitto.Arrivals() == 0 {
			s.fail("the capture lacks the pings to %s, so it can't explain why a client goes offline", server.Name)
			return
		}
		excused := s.sessions.removeOfflineEvents(func(e offlineEvent) bool {
			return isMosquitto(e.client) && e.Server == rollcallNamespace+"/"+server.Name &&
				ofMosquitto.Excuse(time.UnixMilli(e.LastSeen), time.UnixMilli(e.Since), mosquittoLease)
		})
		s.result.addObservation("%d clients went offline because nothing arrived for their lease", excused)
	}
}

func (s *faultScenario) clientPodIP(name string) string {
	s.t.Helper()
	pod, err := s.kube.CoreV1().Pods(clientsNamespace).Get(s.t.Context(), name, metav1.GetOptions{})
	s.must(err)
	return pod.Status.PodIP
}
