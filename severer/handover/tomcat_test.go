//go:build linux

package handover

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/rollcall-dev/rollcall/severer/meter"
)

const tomcatCore, tomcatAnnotations = "/usr/share/java/tomcat10-embed-core.jar", "/usr/share/java/tomcat10-annotations-api.jar"

// nodeClient sends three requests on one connection, and prints how each has ended. It also prints a GOAWAY.
const nodeClient = `
const session = require("http2").connect("http://10.0.0.1").on("goaway", () => console.log("GOAWAY"));
console.log("ready");
for (let i = 0; i < 3; i++) {
  let body = "";
  session.request().on("data", part => body += part).on("error", () => {}).on("close", () => console.log(body || "failed"));
}`

func skipWithoutTomcat(t *testing.T) {
	_, javaErr := exec.LookPath("javac")
	if _, err := os.Stat(tomcatCore); err != nil || javaErr != nil {
		t.Skip("Tomcat or a JDK is missing: run hack/test-packages")
	}
}

func (n *network) startTomcat(ns *os.File) child {
	return n.run(ns, exec.CommandContext(n.Context(), "java", "-cp", tomcatCore+":"+tomcatAnnotations, "testdata/HeldAnswers.java", n.TempDir()))
}

// Node answers a GOAWAY with one of its own, and Tomcat then closes the connection.
func TestRequestsFromNodeToTomcatFinishBeforeTheGoAway(t *testing.T) {
	skipWithoutTomcat(t)
	n := newNetwork(t)
	s := &script{network: n, node: n.startCountingNode(), order: newOrder()}
	tomcat := n.startTomcat(n.pod)
	client := n.run(n.outside, exec.CommandContext(t.Context(), "node", "-e", nodeClient))
	expect := func(c child, lines ...string) {
		t.Helper()
		for _, want := range lines {
			if got, err := c.output.ReadString('\n'); got != want+"\n" {
				t.Fatalf("got %q (%v), want %q", got, err, want)
			}
		}
	}
	expect(tomcat, "running", "running", "running")
	s.await("a silent connection", func() bool {
		info := s.node.clients(t)[0].TCPInfo
		return min(info.TimeSinceLastSend, info.TimeSinceLastReceive) > meter.PromptTime
	})
	_, err := s.drain()
	s.must(err)
	fmt.Fprint(tomcat.input, "123")
	expect(client, "answer", "answer", "answer")
	grpcScript{script: s}.awaitGoAway()
	expect(client, "GOAWAY")
}
