package crowd

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
)

const serverModeEnv = "ROLLCALL_TEST_BE_SERVER"

func TestMain(m *testing.M) {
	if os.Getenv(serverModeEnv) != "" {
		serveUntilEOF()
		return
	}
	goleak.VerifyTestMain(m)
}

// serveUntilEOF runs in a separate process, so that its CPU and memory aren't measured with the clients. It
// prints its port, and answers every CONNECT and PINGREQ until its standard input ends.
func serveUntilEOF() {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	fmt.Println(l.Addr())
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go answerHeartbeats(c)
		}
	}()
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func answerHeartbeats(c net.Conn) {
	defer c.Close()
	buf := make([]byte, 512)
	if _, err := c.Read(buf); err != nil { // a CONNECT comes in one or two packets
		return
	}
	if _, err := c.Write([]byte{0x20, 3, 0, 0, 0}); err != nil {
		return
	}
	for {
		n, err := c.Read(buf)
		if err != nil {
			return
		}
		if n >= 2 && buf[n-2] == 0xC0 {
			if _, err := c.Write([]byte{0xD0, 0}); err != nil {
				return
			}
		}
	}
}

// startServerProcess starts serveUntilEOF, and returns its address.
func startServerProcess(b *testing.B) string {
	b.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), serverModeEnv+"=1")
	in, err := cmd.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = in.Close(); _ = cmd.Wait() })
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		b.Fatal(err)
	}
	return strings.TrimSpace(line)
}

// BenchmarkCrowd measures 2,000 connected clients with an interval of 5 s. It reports the memory of
// the process, the memory per client, and the CPU time while they send heartbeats for 20 s.
func BenchmarkCrowd(b *testing.B) {
	const count = 2000
	for b.Loop() {
		before := residentBytes(b)
		c, err := New(Config{Count: count, Servers: []string{startServerProcess(b)}, Presence: "im/android", StartRate: 2000})
		if err != nil {
			b.Fatal(err)
		}
		ctx, stop := context.WithCancel(b.Context())
		done := make(chan error, 1)
		go func() { done <- c.Run(ctx) }()
		for tick := time.NewTicker(50 * time.Millisecond); ; <-tick.C {
			n := 0
			for _, k := range c.Snapshot().Connected {
				n += k
			}
			if n == count {
				break
			}
		}
		used, begun := cpuTime(b), time.Now()
		<-time.After(20 * time.Second)
		share := (cpuTime(b) - used).Seconds() / time.Since(begun).Seconds()
		after := residentBytes(b)
		goroutines := runtime.NumGoroutine()
		stop()
		if err := <-done; err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(float64(after)/1e6, "MB-RSS")
		b.ReportMetric(float64(after-before)/count, "B/client")
		b.ReportMetric(100*share, "%core")
		b.ReportMetric(float64(goroutines)/count, "goroutines/client")
	}
}

func residentBytes(b *testing.B) int64 {
	b.Helper()
	data, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		b.Skip(err)
	}
	var size, pages int64
	if _, err := fmt.Sscan(string(data), &size, &pages); err != nil {
		b.Fatal(err)
	}
	return pages * int64(os.Getpagesize())
}

func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
