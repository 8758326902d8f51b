package cost

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets/namespacetest"
)

const (
	// The measured node has podCount pods. Each of their connections carries one byte per sendInterval.
	podCount, connectionsPerPod = 100, 100
	sendInterval                = 10 * time.Second
	podPort                     = 8080

	// If serveEnvVar names a directory, this test binary is the server in all network namespaces
	// there. The servers need a process of their own, because each connection takes a file at
	// both ends, and a process can open only 20,000.
	serveEnvVar = "ROLLCALL_TEST_SERVE"
)

func TestMain(m *testing.M) {
	if dir := os.Getenv(serveEnvVar); dir != "" {
		if err := serveInNamespaces(dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// serveInNamespaces listens in every namespace of dir, and reads from all connections until its standard
// input is closed.
func serveInNamespaces(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		ns, err := sockets.OpenNamespace(filepath.Join(dir, entry.Name()))
		if err != nil {
			return err
		}
		var l net.Listener
		err = sockets.RunInNamespace(ns, func() (err error) {
			l, err = net.Listen("tcp", fmt.Sprintf("[::]:%d", podPort))
			return err
		})
		if err != nil {
			return err
		}
		ns.Close()
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				go func() {
					defer c.Close()
					for b := make([]byte, 16); ; {
						if _, err := c.Read(b); err != nil {
							return
						}
					}
				}()
			}
		}()
	}
	fmt.Println("listening")
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

// podAddresses returns the address of a pod and that of its clients. Nothing else on this machine
// uses these networks.
func podAddresses(pod int) (server, clients netip.Addr) {
	return netip.AddrFrom4([4]byte{10, 201, byte(pod / 250), byte(pod%250 + 1)}), netip.AddrFrom4([4]byte{10, 202, byte(pod / 250), byte(pod%250 + 1)})
}

// startPodNetworks creates a network namespace with connections for each pod, and returns the directory of
// the namespaces. Clients send on the connections until the benchmark ends.
func startPodNetworks(ctx context.Context, b *testing.B) string {
	dir := b.TempDir()
	var namespaces []*os.File
	for pod := range podCount {
		server, clients := podAddresses(pod)
		ns := namespacetest.New(b, server.String()+"/32", clients.String()+"/32")
		namespacetest.BindMount(b, ns, dir, fmt.Sprintf("cni-%03d", pod))
		namespaces = append(namespaces, ns)
	}
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), serveEnvVar+"="+dir)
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
	var all []*net.TCPConn
	for pod, ns := range namespaces {
		server, clients := podAddresses(pod)
		for range connectionsPerPod {
			all = append(all, namespacetest.Dial(b, ns, clients.String(), netip.AddrPortFrom(server, podPort).String()))
		}
	}
	ended := make(chan struct{})
	ctx, stop := context.WithCancel(ctx)
	b.Cleanup(func() {
		stop()
		<-ended
	})
	go func() {
		defer close(ended)
		const batchSize = 10
		tick := time.NewTicker(sendInterval * batchSize / time.Duration(len(all)))
		defer tick.Stop()
		for next := 0; ; next += batchSize {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			for i := range batchSize {
				if _, err := all[(next+i)%len(all)].Write([]byte("?")); err != nil {
					b.Errorf("writing to a pod: %v", err)
					return
				}
			}
		}
	}()
	return dir
}
