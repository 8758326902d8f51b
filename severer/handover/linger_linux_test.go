package handover

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

// runShim imitates containerd. It starts a pause process, and kills it after a line of input. It answers each further
// line with whether it can see that process's end.
func runShim() error {
	sandbox := exec.Command("/proc/self/exe")
	sandbox.Env = append(os.Environ(), roleEnv+"=pause")
	sandbox.Stdout, sandbox.SysProcAttr = os.Stdout, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := sandbox.Start(); err != nil {
		return err
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		sandbox.Process.Kill()
		ended, _ := unix.Wait4(sandbox.Process.Pid, nil, unix.WNOHANG, nil)
		fmt.Println(ended != 0)
	}
	return io.EOF
}

func runSandbox() error {
	if err := os.WriteFile("/proc/self/comm", []byte("pause"), 0); err != nil {
		return err
	}
	fmt.Println("ready")
	for {
		unix.Pause()
	}
}

// terminatingPod has an application in a process of its own, and two connections that the severer holds. One of them
// relays a request.
type terminatingPod struct {
	*script
	shim                 child
	idle, busy, receiver peer
}

// newTerminatingPod returns after the application has exited.
func newTerminatingPod(t *testing.T, grace time.Duration) terminatingPod {
	n := newNetwork(t)
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-namespace", "k8s.io")
	cmd.Args[0], cmd.Env = "containerd-shim-runc-v2", append(os.Environ(), roleEnv+"=shim")
	p := terminatingPod{shim: n.run(n.pod, cmd),
		script: &script{network: n, node: n.startNode("/proc", nil), order: newOrder(), receivers: namespacetest.Listen(t, n.outside, "tcp", receiverAddress)}}
	p.order.PodEndsAt = time.Now().Add(grace)
	app := n.start(n.pod, "http", "old", os.DevNull)
	p.idle, p.busy = n.connect(podAddress), n.connect(podAddress)
	for _, c := range []net.Conn{p.idle, p.busy} {
		_, err := ask(c, "/", nil)
		n.must(err)
	}
	p.holdOne()
	n.await("both drains", func() bool {
		p.drain()
		return len(p.node.clients(t)) == 0
	})
	p.busy.send(post)
	p.receiver = n.accept(p.receivers)
	p.receiver.expect(post)
	n.must(app.Process.Kill())
	p.hasSandboxEnded()
	return p
}

func (p terminatingPod) hasSandboxEnded() bool {
	fmt.Fprintln(p.shim.input)
	line, err := p.shim.output.ReadString('\n')
	p.must(err)
	return line == "true\n"
}

func TestARelayedRequestOutlastsItsTerminatingPod(t *testing.T) {
	p := newTerminatingPod(t, time.Hour)
	p.idle.expectEnd(io.EOF)
	if p.hasSandboxEnded() {
		t.Fatal("containerd would remove the network during the request")
	}
	p.receiver.send(answer)
	p.busy.expect(closedAnswer)
	p.await("the end of the sandbox", p.hasSandboxEnded)
}

func TestAHeldConnectionGetsAnAnswerAfterItsApplicationHasExited(t *testing.T) {
	p := newTerminatingPod(t, time.Hour)
	if _, err := readWithin(p.idle.Conn.(*net.TCPConn), make([]byte, 1), 2*HoldCheckInterval); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("the connection has ended with its application:", err)
	}
	p.idle.SetDeadline(time.Now().Add(patience))
	p.idle.send(post)
	receiver := p.accept(p.receivers)
	receiver.expect(post)
	receiver.send(answer)
	p.idle.expect(closedAnswer)
	p.receiver.Close()
}

func TestARelayEndsWithThePodsGracePeriod(t *testing.T) {
	p := newTerminatingPod(t, 0)
	p.busy.expectEnd(syscall.ECONNRESET)
	p.await("the end of the sandbox", p.hasSandboxEnded)
}

func TestAHungTerminatingPodWithoutASandboxKeepsItsConnections(t *testing.T) {
	s := newScript(t)
	s.order.PodEndsAt, s.order.SilentPorts = time.Now().Add(time.Hour), silentPorts
	client, app := s.keptAlive(podAddress)
	s.await("the refusal", func() bool {
		_, err := s.drain()
		return errors.Is(err, takeover.ErrNoSandbox)
	})
	client.tell(app, post)
}
