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

	"github.com/rollcall-dev/rollcall/agent/probe"
)

// HTTPProbe sends a GET request with HTTP/1.1 on a new connection. It switches to HEAD if the application
// only accepts that, or if its answers are long.
type HTTPProbe struct {
	// Address is the host:port to connect to. Host is the value of the Host header, and defaults to Address.
	Address, Host, Path string
	Headers             http.Header
	// Credentials are additional headers. They replace Headers of the same name. Credentials may be
	// nil.
	Credentials  Credentials
	SuccessCodes StatusCodes
	TLS          *tls.Config

	httpMethodMode atomic.Int32
}

// Values of HTTPProbe.httpMethodMode.
const (
	methodTryGET  int32 = iota // use GET, but switch to HEAD if the body is long or the application requires HEAD
	methodTryHEAD              // use HEAD until the application refuses it
	methodAlwaysGET
)

// invalidPathAdvice replaces the error of net/url, which quotes the path.
const invalidPathAdvice = "two hexadecimal digits must follow each %, and control characters aren't allowed"

// Multiplexes returns false: many applications use one thread per connection.
func (h *HTTPProbe) Multiplexes() bool { return false }

// Open sends nothing, except for a TLS handshake.
func (h *HTTPProbe) Open(ctx context.Context, conn net.Conn) (ProbeFunc, error) {
	conn, err := startTLS(ctx, conn, h.TLS, "http/1.1")
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		req, err := h.newRequest(ctx)
		if err != nil {
			return err
		}
		var request bytes.Buffer // Buffer the request, so that it is sent in a single packet.
		if err := req.Write(&request); err != nil {
			return err
		}
		// If the write fails, the application may still have sent an answer before it closed the
		// connection.
		_, writeErr := conn.Write(request.Bytes())
		err = h.readResponse(conn, req)
		if err != nil && writeErr != nil && isConnClosed(err) {
			err = writeErr
		}
		if _, isAppErr := errors.AsType[*ApplicationError](err); isAppErr {
			return err
		}
		return classifyConnError(conn, withoutEcho(err, req))
	}, nil
}

func (h *HTTPProbe) newRequest(ctx context.Context) (*http.Request, error) {
	method := http.MethodGet
	if h.httpMethodMode.Load() == methodTryHEAD {
		method = http.MethodHead
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+h.Address+h.Path, nil)
	if err != nil {
		return nil, &probe.InconclusiveError{Reason: "servers.probe.http.path is invalid: " + invalidPathAdvice}
	}
	req.Host, req.Close = h.Host, true
	req.Header.Set("User-Agent", userAgent)
	maps.Copy(req.Header, h.Headers)
	return req, addCredentials(req, h.Credentials)
}

// addCredentials adds the headers from c to a request. It does nothing if c is nil.
func addCredentials(req *http.Request, c Credentials) error {
	if c == nil {
		return nil
	}
	secret, unavailable := c.Headers()
	switch {
	case unavailable != nil:
		return unavailable
	case secret == nil:
		return errRetryLater
	}
	maps.Copy(req.Header, secret)
	return nil
}

// readResponse reads a response up to a size limit, and classifies it.
func (h *HTTPProbe) readResponse(conn net.Conn, req *http.Request) error {
	limited := &io.LimitedReader{R: conn, N: 2 * maxAnswerBytes} // one maxAnswerBytes for the header, and one for the body
	r := bufio.NewReaderSize(limited, 1<<10)
	if first, err := r.Peek(1); err == nil && first[0] == tlsAlertRecordType && h.TLS == nil {
		return &probe.InconclusiveError{PodAnswered: true, Reason: "it speaks TLS: set servers.probe.http.tls"}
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
		// Skip informational (1xx) responses, such as 103 Early Hints, which come before the final response.
		if resp.StatusCode >= 200 || resp.StatusCode == http.StatusSwitchingProtocols {
			break
		}
	}
	var bodyPrefix bytes.Buffer
	if !isStreamingResponse(resp) {
		_, err := io.CopyN(&bodyPrefix, resp.Body, maxAnswerBytes)
		if err == nil || limited.N <= 0 {
			h.httpMethodMode.CompareAndSwap(methodTryGET, methodTryHEAD) // a long body is expensive for the application, so try HEAD next
		} else if !errors.Is(err, io.EOF) && h.SuccessCodes.contains(resp.StatusCode) {
			return err
		}
	}
	return h.classifyResponse(resp, bodyPrefix.Bytes())
}

// tlsAlertRecordType is the first byte that a TLS server sends when it receives a plain-text request.
const tlsAlertRecordType = 0x15

// isStreamingResponse reports whether the application keeps sending for as long as the connection is open.
func isStreamingResponse(resp *http.Response) bool {
	kind, _, err := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	return err == nil && (kind == "text/event-stream" || kind == "multipart/x-mixed-replace")
}

// classifyResponse returns nil for a good response. It returns an ApplicationError if the application reports a fault of
// its own, and an InconclusiveError if the application rejects the request. It returns errRetryLater if the next
// request should use another method.
func (h *HTTPProbe) classifyResponse(resp *http.Response, body []byte) error {
	code := resp.StatusCode
	if h.SuccessCodes.contains(code) {
		return nil
	}
	if resp.Request.Method == http.MethodHead {
		h.httpMethodMode.Store(methodAlwaysGET)
		return errRetryLater
	}
	if allowed := resp.Header.Get("Allow"); code == http.StatusMethodNotAllowed && strings.Contains(allowed, http.MethodHead) && h.httpMethodMode.CompareAndSwap(methodTryGET, methodTryHEAD) {
		return errRetryLater
	}
	if code >= 500 {
		return &ApplicationError{strconv.Itoa(code)}
	}
	if (code == http.StatusUnauthorized || code == http.StatusForbidden) && h.Credentials != nil {
		refused := *h.Credentials.RecordAuthFailure(code)
		refused.PodAnswered = true
		return &refused
	}
	return &probe.InconclusiveError{PodAnswered: true, Reason: fmt.Sprintf("it answers %s: %s", statusLine(code), h.adviceForStatusCode(resp, body))}
}

// statusLine returns a status code with its text, such as "404 Not Found".
func statusLine(code int) string {
	return strings.TrimSpace(strconv.Itoa(code) + " " + http.StatusText(code))
}

// adviceForStatusCode returns a message that tells the user which probe setting to change, given a response
// with an unexpected status code.
func (h *HTTPProbe) adviceForStatusCode(resp *http.Response, body []byte) string {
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
		return "it redirects" + describeRedirect(resp) + ". Set " + field + "path to a path that answers itself, or add the code to " + field + "codes"
	}
	return "set " + field + "path to a path for health checks, or add the code to " + field + "codes"
}

// describeRedirect returns the target of a redirect as " to URL", for use in an error message. It omits the
// URL's query, which may differ with each request, and what it repeats of the request.
func describeRedirect(resp *http.Response) string {
	location, err := url.Parse(resp.Header.Get("Location"))
	if err != nil || location.String() == "" {
		return ""
	}
	location.RawQuery, location.Fragment, location.User = "", "", nil
	return " to " + quotePrintable([]byte(hideEcho(location.String(), secretsOf(resp.Request))))
}

// StatusCodes are ranges of status codes. Both ends are included.
type StatusCodes [][2]int

// ParseStatusCodes reads codes such as "200" and ranges such as "200-399".
func ParseStatusCodes(specs []string) (StatusCodes, error) {
	var c StatusCodes
	for _, s := range specs {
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

func (c StatusCodes) contains(code int) bool {
	return slices.ContainsFunc(c, func(r [2]int) bool { return r[0] <= code && code <= r[1] })
}

func (c StatusCodes) String() string {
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
