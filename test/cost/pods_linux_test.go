package cost

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

const (
	// The measured node has podCount pods. Each of their connections carries one request per sendInterval.
	podCount     = 100
	sendInterval = 10 * time.Second
	podPort      = 8080

	// If serveEnvVar holds a podGroup, this test binary is its servers and clients. A process can open only 20,000
	// files, so a group has podsPerGroup pods.
	serveEnvVar  = "ROLLCALL_TEST_SERVE"
	podsPerGroup = 5
)

// podGroup describes some of the pods. Servers that are Silent read their requests, and never answer.
type podGroup struct {
	Dir                      string
	First, ConnectionsPerPod int
	Silent                   bool
}

func TestMain(m *testing.M) {
	text := os.Getenv(serveEnvVar)
	if text == "" {
		os.Exit(m.Run())
	}
	var g podGroup
	err := json.Unmarshal([]byte(text), &g)
	if err == nil {
		err = g.run()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// run connects, and then sends requests until the standard input is closed.
func (g podGroup) run() error {
	all := make([]net.Conn, podsPerGroup*g.ConnectionsPerPod)
	for i := range podsPerGroup {
		ns, err := sockets.OpenNamespace(filepath.Join(g.Dir, namespaceName(g.First+i)))
		if err != nil {
			return err
		}
		err = sockets.RunInNamespace(ns, func() error {
			server, clients := podAddresses(g.First + i)
			l, err := net.Listen("tcp", fmt.Sprintf("[::]:%d", podPort))
			if err == nil {
				go g.serve(l)
			}
			d := net.Dialer{LocalAddr: &net.TCPAddr{IP: clients.AsSlice()}}
			for n := i; n < len(all) && err == nil; n += podsPerGroup {
				all[n], err = d.Dial("tcp", netip.AddrPortFrom(server, podPort).String())
			}
			return err
		})
		if err := errors.Join(err, ns.Close()); err != nil {
			return err
		}
	}
	fmt.Println("connected")
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	const batches = 100
	for tick := time.Tick(sendInterval / batches); ; {
		for batch := range slices.Chunk(all, len(all)/batches) {
			<-tick
			for _, c := range batch { // the answers fit into the kernel's buffers
				if _, err := c.Write([]byte("?")); err != nil {
					return err
				}
			}
		}
	}
}

func (g podGroup) serve(l net.Listener) {
	for c, err := l.Accept(); err == nil; c, err = l.Accept() {
		go func(c net.Conn) {
			b := make([]byte, 16)
			for _, err := c.Read(b); err == nil; _, err = c.Read(b) {
				if !g.Silent {
					_, _ = c.Write(b) // the client notices a broken connection
				}
			}
		}(c)
	}
}

func namespaceName(pod int) string { return fmt.Sprintf("cni-%03d", pod) }

// podAddresses returns the address of a pod and that of its clients. Nothing else on this machine
// uses these networks.
func podAddresses(pod int) (server, clients netip.Addr) {
	return netip.AddrFrom4([4]byte{10, 201, byte(pod / 250), byte(pod%250 + 1)}), netip.AddrFrom4([4]byte{10, 202, byte(pod / 250), byte(pod%250 + 1)})
}

// startPodNetworks creates a network namespace with connections for each pod, and returns the directory of
// the namespaces. Clients send on the connections until the benchmark ends.
func startPodNetworks(b *testing.B, g podGroup) string {
	g.Dir = b.TempDir()
	for pod := range podCount {
		server, clients := podAddresses(pod)
		namespacetest.BindMount(b, namespacetest.New(b, server.String()+"/32", clients.String()+"/32"), g.Dir, namespaceName(pod))
	}
	for ; g.First < podCount; g.First += podsPerGroup {
		g.start(b)
	}
	return g.Dir
}

func (g podGroup) start(b *testing.B) {
	text, err := json.Marshal(g)
	if err != nil {
		b.Fatal(err)
	}
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), serveEnvVar+"="+string(text), "GOMAXPROCS=1")
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		stdin.Close()
		if err := cmd.Wait(); err != nil {
			b.Error(err)
		}
	})
	if line, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		b.Fatalf("the servers didn't start: %v (printed: %q)", err, line)
	}
}
