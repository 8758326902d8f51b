package prober

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func TestUnescape(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ in, want, err string }{
		{`PING\r\n`, "PING\r\n", ""},
		{`\x00\xffa\t\\`, "\x00\xffa\t\\", ""},
		{`plain`, "plain", ""},
		{`a\`, "", "ends with a backslash"},
		{`\q`, "", `\q is not known`},
		{`\x1`, "", "two hexadecimal digits"},
		{`\xzz`, "", "two hexadecimal digits"},
	} {
		got, err := Unescape(tt.in)
		if tt.err == "" && (err != nil || string(got) != tt.want) {
			t.Errorf("%s: %q, %v; want %q", tt.in, got, err, tt.want)
		}
		if tt.err != "" && (err == nil || !strings.Contains(err.Error(), tt.err)) {
			t.Errorf("%s: %q, %v; want an error with %q", tt.in, got, err, tt.err)
		}
	}
}

func FuzzUnescape(f *testing.F) {
	for _, s := range []string{`PING\r\n`, `\x00`, `\`, `\x`, `\\\`} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if b, err := Unescape(s); err == nil && len(b) > len(s) {
			t.Errorf("%q became longer: %q", s, b)
		}
	})
}

func TestParseStatusCodes(t *testing.T) {
	t.Parallel()
	codes, err := ParseStatusCodes([]string{"200-399", "418"})
	if err != nil {
		t.Fatal(err)
	}
	for code, want := range map[int]bool{199: false, 200: true, 399: true, 400: false, 418: true} {
		if codes.contains(code) != want {
			t.Errorf("code %d is in %v: got %v", code, codes, !want)
		}
	}
	if got := codes.String(); got != "200 to 399, 418" {
		t.Errorf("the codes are printed as %q", got)
	}
	for _, bad := range []string{"", "abc", "300-200"} {
		if _, err := ParseStatusCodes([]string{bad}); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

// openOverPipe returns the ProbeFunc for a connection whose other end is served by serve.
func openOverPipe(t *testing.T, protocol Protocol, serve func(net.Conn)) ProbeFunc {
	t.Helper()
	ours, theirs := net.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer theirs.Close()
		serve(theirs)
	}()
	t.Cleanup(func() {
		ours.Close()
		<-done
	})
	ask, err := protocol.Open(t.Context(), ours)
	if err != nil {
		t.Fatal(err)
	}
	return ask
}

// writeCountingConn counts the writes on a connection.
type writeCountingConn struct {
	net.Conn
	writeCount atomic.Int32
}

func (w *writeCountingConn) Write(b []byte) (int, error) {
	w.writeCount.Add(1)
	return w.Conn.Write(b)
}

// Two small packets in flight would look like a network that loses packets (see probe.SessionManager).
func TestProbeRequestIsSentInOneWrite(t *testing.T) {
	t.Parallel()
	serving := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Grpc-Status", "0")
		_, _ = w.Write([]byte{0, 0, 0, 0, 2, 8, 1}) // the message SERVING
	})
	plain, secure := httptest.NewUnstartedServer(serving), httptest.NewUnstartedServer(serving)
	plain.Config.Protocols = new(http.Protocols)
	plain.Config.Protocols.SetHTTP1(true)
	plain.Config.Protocols.SetUnencryptedHTTP2(true)
	plain.Start()
	t.Cleanup(plain.Close)
	secure.EnableHTTP2 = true
	secure.StartTLS()
	t.Cleanup(secure.Close)
	trusting := secure.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	trusting.ServerName = "example.com" // a name in the certificate

	long := http.Header{"Authorization": {strings.Repeat("a", 5000)}}
	for _, c := range []struct {
		name     string
		protocol Protocol
		to       *httptest.Server
	}{
		{"HTTP with a long header", &HTTPProbe{Address: "web", Path: "/", Headers: long, SuccessCodes: StatusCodes{{200, 200}}}, plain},
		{"HTTPS with a long header", &HTTPProbe{Address: "web", Path: "/", Headers: long, SuccessCodes: StatusCodes{{200, 200}}, TLS: trusting}, secure},
		{"gRPC", &GRPCProbe{Address: "web", Service: "chat"}, plain},
		{"gRPC over TLS", &GRPCProbe{Address: "web", Service: "chat", TLS: trusting}, secure},
	} {
		t.Run(c.name, func(t *testing.T) {
			conn, err := net.Dial("tcp", c.to.Listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			counted := &writeCountingConn{Conn: conn}
			sendProbe, err := c.protocol.Open(t.Context(), counted)
			if err != nil {
				t.Fatal(err)
			}
			if c.protocol.Multiplexes() { // HTTP/2 starts with more writes
				if err := sendProbe(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			before := counted.writeCount.Load()
			if err := sendProbe(t.Context()); err != nil {
				t.Fatal(err)
			}
			if n := counted.writeCount.Load() - before; n != 1 {
				t.Errorf("it leaves in %d writes", n)
			}
		})
	}
}

// Applications must not be able to fill the memory of the agent.
func TestHTTPAnswerSizeIsLimited(t *testing.T) {
	t.Parallel()
	const totalBytes = 8 << 20 // many times the limit
	for _, c := range []struct{ name, prefix, repeated, want string }{
		{"lines of a header without end", "HTTP/1.1 200 OK\r\n", "X: 0123456789\r\n", "the header is too long"},
		{"a line without end", "HTTP/1.1 200 OK\r\nX: ", "0123456789", "the header is too long"},
		{"a body without end", "HTTP/1.1 200 OK\r\n\r\n", "0123456789", ""},
		{"a body without end, in small chunks", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", "1\r\na\r\n", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			ask := openOverPipe(t, &HTTPProbe{Address: "web", Path: "/", SuccessCodes: StatusCodes{{200, 200}}}, func(conn net.Conn) {
				go func() { _, _ = io.Copy(io.Discard, conn) }() // until the connection ends
				if _, err := io.WriteString(conn, c.prefix); err != nil {
					return
				}
				block := []byte(strings.Repeat(c.repeated, 1000))
				for sent := 0; sent < totalBytes; {
					n, err := conn.Write(block)
					if sent += n; err != nil {
						return
					}
				}
			})
			if err := ask(t.Context()); fmt.Sprint(err) != "<nil>" != (c.want != "") || !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("got error %v, want %q", err, c.want)
			}
		})
	}
}
