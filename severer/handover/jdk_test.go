//go:build linux

package handover

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// jdkScript has the JDK's HttpClient outside the pod.
type jdkScript struct {
	*script
	client child
}

func newJDKScript(t *testing.T) jdkScript {
	skipWithoutTomcat(t)
	n, hosts := newNetwork(t), t.TempDir()+"/hosts"
	n.must(os.WriteFile(hosts, []byte("10.0.0.1 web\n"), 0o600))
	s := &script{network: n, node: n.startNode("/proc", nil), order: newOrder()}
	s.order.OnTaken = func() { s.taken.Add(1) }
	return jdkScript{s, n.run(n.outside, exec.CommandContext(t.Context(), "java", "-Djdk.net.hosts.file="+hosts, "testdata/OfferingClient.java"))}
}

func (s jdkScript) ask(version, want string) {
	s.Helper()
	fmt.Fprintln(s.client.input, version)
	s.expect(want)
}

func (s jdkScript) expect(want string) {
	s.Helper()
	if got, err := s.client.output.ReadString('\n'); strings.TrimSpace(got) != want {
		s.Fatalf("got %q (%v), want %q", got, err, want)
	}
}

func TestTheJDKsClientLeavesAnOldPodThatIgnoresItsOffer(t *testing.T) {
	s := newJDKScript(t)
	old := s.start(s.pod, "http", "old", os.DevNull)
	s.ask("HTTP_2", "HTTP_1_1 [old] []")
	s.drainOne()
	s.ask("HTTP_2", "HTTP_1_1 [old] [close]")
	s.must(old.Process.Kill())
	old.Wait()
	s.start(s.pod, "http", "new", os.DevNull)
	s.ask("HTTP_2", "HTTP_1_1 [new] []")
}

func TestTheJDKsClientKeepsAnUpgradeThatADrainedPodAccepts(t *testing.T) {
	s := newJDKScript(t)
	fmt.Fprint(s.startTomcat(s.pod).input, "123")
	s.ask("HTTP_1_1", "HTTP_1_1 [] []")
	s.drainOne()
	s.ask("HTTP_2", "HTTP_2 [] []")
	s.awaitNoSocketFilters()
	s.ask("HTTP_2", "HTTP_2 [] []")
	if count := len(s.node.clients(t)); count != 1 {
		t.Errorf("The client has %d connections, so it hasn't upgraded the spliced one", count)
	}
}

// Tomcat would accept the offer. The first request is on a kept connection, and the second in the accept queue.
func TestTheJDKsClientIsHandedOverInAHang(t *testing.T) {
	s := newJDKScript(t)
	fmt.Fprint(s.startTomcat(s.outside).input, "12")
	hung := s.start(s.pod, "http", "hung", os.DevNull)
	s.ask("HTTP_2", "HTTP_1_1 [hung] []")
	s.must(hung.stop())
	for before := range int32(2) {
		fmt.Fprintln(s.client.input, "HTTP_2")
		s.await("a handover", func() bool { s.node.Round(t.Context(), s.order); return s.taken.Load() > before })
		s.expect("HTTP_1_1 [] [close]")
	}
}
