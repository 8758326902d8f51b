package prober

import (
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestHideEchoKeepsTheRestOfAnAnswer(t *testing.T) {
	const sent = "AUTH p@ss-w0rd-s3cr3t\r\nPING\r\n"
	for answer, want := range map[string]string{
		"-NOAUTH Authentication required.":            "-NOAUTH Authentication required.",
		"-ERR unknown argument 'p@ss-w0rd-s3cr3t'":    "-ERR unknown argument '(hidden)'",
		"-ERR unknown argument 'P@SS-W0RD-S3C' (cut)": "-ERR unknown argument '(hidden)' (cut)",
		"/login/%2Fs3cr3t":                            "/login/%(hidden)",
	} {
		if got := hideEcho(answer, sent); got != want {
			t.Errorf("%q becomes %q, want %q", answer, got, want)
		}
	}
}

// Users share recordings, and these have the reasons.
func TestNoReasonQuotesASecretOfTheProbe(t *testing.T) {
	const secret = "s3cr3t"
	httpProbe := func(path string) Protocol {
		return &HTTPProbe{Address: "web:80", Path: path, Headers: http.Header{"X-Key": {"key" + secret}}, SuccessCodes: StatusCodes{{200, 200}}}
	}
	redirect := func(string) string {
		return "HTTP/1.1 302 Found\r\nLocation: https://login.example/" + secret + "/?next=" + secret + "\r\nContent-Length: 0\r\n\r\n"
	}
	echo := func(request string) string { return request }
	for _, tt := range []struct {
		name     string
		protocol Protocol
		answer   func(request string) string
		want     string
	}{
		{"an invalid path", httpProbe("/" + secret + "%zz"), echo, "path is invalid"},
		{"a redirect", httpProbe("/" + secret), redirect, "https://login.example/"},
		{"an echo of the path", httpProbe("/?token=" + secret), echo, "can't be understood"},
		{"an echo of a header", httpProbe("/"), func(string) string { return "key" + secret + "\r\n" }, "can't be understood"},
		{"an invalid path of metrics", &MetricsScraper{Address: "web:80", Path: "/" + secret + "%zz"}, echo, "path is invalid"},
		{"a redirect of metrics", &MetricsScraper{Address: "web:80", Path: "/" + secret}, redirect, "https://login.example/"},
		{"an echo of the path of metrics", &MetricsScraper{Address: "web:80", Path: "/?token=" + secret}, echo, "can't be understood"},
		{"an echo of a command", &TCPProbe{Send: []byte("AUTH " + secret + "\r\n"), Expect: []byte("+OK")}, func(r string) string { return "-ERR unknown " + r }, "-ERR unknown"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			conn, app := net.Pipe()
			defer conn.Close()
			go func() {
				defer app.Close()
				request := make([]byte, 4096)
				n, _ := app.Read(request)
				_, _ = app.Write([]byte(tt.answer(string(request[:n]))))
			}()
			send, err := tt.protocol.Open(t.Context(), conn)
			if err != nil {
				t.Fatal(err)
			}
			if err := send(t.Context()); err == nil || strings.Contains(err.Error(), secret) || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q without the secret", err, tt.want)
			}
		})
	}
	if _, err := Unescape("AUTH " + secret + `\q`); err == nil || strings.Contains(err.Error(), secret) {
		t.Errorf("an invalid escape gives %v", err)
	}
}
