package prober

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/rollcall-dev/rollcall/internal/probe"
)

// HTTP sends a GET request with HTTP/1.1 on a new connection. It switches to HEAD if the server
// only accepts that, or if its answers are long.
type HTTP struct {
	// Address is where to connect to. Host is the Host header, and Address its default.
	Address, Host, Path string
	Headers             http.Header
	// Credentials are additional headers. They replace Headers of the same name. Credentials may be
	// nil.
	Credentials Credentials
	Codes       Codes
	TLS         *tls.Config

	method atomic.Int32
}

// The request methods to use.
const (
	useGet  int32 = iota // until HEAD seems better
	useHead              // until the server refuses HEAD
	onlyGet
)

// Multiplexes returns false: many servers use one thread per connection.
func (h *HTTP) Multiplexes() bool { return false }

// Open sends nothing, except for a TLS handshake.
func (h *HTTP) Open(ctx context.Context, conn net.Conn) (Asker, error) {
	conn, err := overTLS(ctx, conn, h.TLS, "http/1.1")
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		req, err := h.request(ctx)
		if err != nil {
			return err
		}
		var question bytes.Buffer // one write sends the question in one packet
		if err := req.Write(&question); err != nil {
			return err
		}
		// If the write fails, the server may still have sent an answer before it closed the
		// connection.
		_, writing := conn.Write(question.Bytes())
		err = h.answer(conn, req)
		if err != nil && writing != nil && ended(err) {
			err = writing
		}
		if _, wrong := errors.AsType[*WrongAnswer](err); wrong {
			return err
		}
		return unanswered(conn, err)
	}, nil
}

func (h *HTTP) request(ctx context.Context) (*http.Request, error) {
	method := http.MethodGet
	if h.method.Load() == useHead {
		method = http.MethodHead
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+h.Address+h.Path, nil)
	if err != nil {
		return nil, &probe.Unaskable{Why: fmt.Sprintf("servers.probe.http.path is invalid: %v", err)}
	}
	req.Host, req.Close = h.Host, true
	req.Header.Set("User-Agent", userAgent)
	maps.Copy(req.Header, h.Headers)
	return req, authorize(req, h.Credentials)
}

// authorize adds the credentials to a request. They may be nil.
func authorize(req *http.Request, c Credentials) error {
	if c == nil {
		return nil
	}
	secret, none := c.Headers()
	switch {
	case none != nil:
		return none
	case secret == nil:
		return errNotYet
	}
	maps.Copy(req.Header, secret)
	return nil
}

// answer reads an answer, up to a limit.
func (h *HTTP) answer(conn net.Conn, req *http.Request) error {
	limited := &io.LimitedReader{R: conn, N: 2 * maxAnswer} // for the header and the body
	r := bufio.NewReaderSize(limited, 1<<10)
	if first, err := r.Peek(1); err == nil && first[0] == tlsAlert && h.TLS == nil {
		return &probe.Unaskable{Answered: true, Why: "it speaks TLS: set servers.probe.http.tls"}
	}
	var resp *http.Response
	for {
		var err error
		resp, err = http.ReadResponse(r, req) //nolint:bodyclose // closing the body would only read the rest, and the caller closes the connection
		switch {
		case err != nil && limited.N <= 0:
			return errors.New("the header is too long")
		case err != nil:
			return err
		}
		// Other responses may come before the answer, such as 103 Early Hints.
		if resp.StatusCode >= 200 || resp.StatusCode == http.StatusSwitchingProtocols {
			break
		}
	}
	var began bytes.Buffer // the start of the body
	if !endless(resp) {
		_, err := io.CopyN(&began, resp.Body, maxAnswer)
		if err == nil || limited.N <= 0 {
			h.method.CompareAndSwap(useGet, useHead) // long answers cost the server too much
		} else if !errors.Is(err, io.EOF) && h.Codes.hold(resp.StatusCode) {
			return err
		}
	}
	return h.understand(resp, began.Bytes())
}

// tlsAlert is the first byte of the answer of a TLS server to plain text.
const tlsAlert = 0x15

// endless reports whether the server keeps sending for as long as the connection is open.
func endless(resp *http.Response) bool {
	kind, _, err := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	return err == nil && (kind == "text/event-stream" || kind == "multipart/x-mixed-replace")
}

// understand returns nil for a good answer. It returns a WrongAnswer if the server reports a fault
// of its own, and an Unaskable if the server refuses the request. It returns errNotYet if the next
// question should use another method.
func (h *HTTP) understand(resp *http.Response, body []byte) error {
	code := resp.StatusCode
	if h.Codes.hold(code) {
		return nil
	}
	if resp.Request.Method == http.MethodHead {
		h.method.Store(onlyGet)
		return errNotYet
	}
	if allowed := resp.Header.Get("Allow"); code == http.StatusMethodNotAllowed && strings.Contains(allowed, http.MethodHead) && h.method.CompareAndSwap(useGet, useHead) {
		return errNotYet
	}
	if code >= 500 {
		return &WrongAnswer{strconv.Itoa(code)}
	}
	if (code == http.StatusUnauthorized || code == http.StatusForbidden) && h.Credentials != nil {
		refused := *h.Credentials.Refused(code)
		refused.Answered = true
		return &refused
	}
	return &probe.Unaskable{Answered: true, Why: fmt.Sprintf("it answers %s: %s", named(code), h.advice(resp, body))}
}

// named returns a status code with its name.
func named(code int) string {
	return strings.TrimSpace(strconv.Itoa(code) + " " + http.StatusText(code))
}

// advice says which setting of the probe to change when the server refuses it.
func (h *HTTP) advice(resp *http.Response, body []byte) string {
	const field = "servers.probe.http."
	switch code := resp.StatusCode; {
	case code == http.StatusTooManyRequests:
		return "it limits the rate of requests. Exempt the agents from the limit, or set " + field + "path to a path without one"
	case code == http.StatusUnauthorized, code == http.StatusForbidden, code == http.StatusProxyAuthRequired:
		return "set " + field + "path to a path that needs no credential, or give one in " + field + "headersFrom"
	case code == http.StatusNotFound, code == http.StatusGone:
		return "set " + field + "path to a path that exists"
	case code == http.StatusBadRequest && h.TLS == nil && bytes.Contains(body, []byte("HTTPS")):
		return "it speaks TLS. Set " + field + "tls"
	case code == http.StatusBadRequest, code == http.StatusMisdirectedRequest:
		return "set " + field + "host to a host name that the server accepts"
	case code >= 300 && code < 400:
		return "it redirects" + target(resp) + ". Set " + field + "path to a path that answers itself, or add the code to " + field + "codes"
	}
	return "set " + field + "path to a path for health checks, or add the code to " + field + "codes"
}

// target returns where a redirect leads. It leaves out the query, which may differ each time.
func target(resp *http.Response) string {
	to, err := url.Parse(resp.Header.Get("Location"))
	if err != nil || to.String() == "" {
		return ""
	}
	to.RawQuery, to.Fragment, to.User = "", "", nil
	return " to " + readable([]byte(to.String()))
}

// Codes are ranges of status codes. Both ends are included.
type Codes [][2]int

// ParseCodes reads codes such as "200" and ranges such as "200-399".
func ParseCodes(all []string) (Codes, error) {
	var c Codes
	for _, s := range all {
		first, last, isRange := strings.Cut(s, "-")
		if !isRange {
			last = first
		}
		low, err := strconv.Atoi(first)
		high, err2 := strconv.Atoi(last)
		if err := errors.Join(err, err2); err != nil || low > high {
			return nil, fmt.Errorf("status codes %q: give one such as 200, or a range such as 200-399", s)
		}
		c = append(c, [2]int{low, high})
	}
	return c, nil
}

func (c Codes) hold(code int) bool {
	return slices.ContainsFunc(c, func(r [2]int) bool { return r[0] <= code && code <= r[1] })
}

func (c Codes) String() string {
	var l []string
	for _, r := range c {
		if r[0] == r[1] {
			l = append(l, strconv.Itoa(r[0]))
		} else {
			l = append(l, fmt.Sprintf("%d to %d", r[0], r[1]))
		}
	}
	return strings.Join(l, ", ")
}
