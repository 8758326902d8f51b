package httpflow

import (
	"bufio"
	"bytes"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"

	"golang.org/x/net/http/httpguts"

	"github.com/rollcall-dev/rollcall/severer/session"
)

// MaxHeadSize limits the start line and the headers of a message together.
const MaxHeadSize = 32 << 10

// The lengths of bodies that have no Content-Length.
const (
	Chunked    = -1
	UntilClose = -2
)

// ErrNotPlain replaces the errors of net/http, because those quote the message.
var ErrNotPlain = errors.New("not an unambiguous HTTP/1.x message")

// Kind says whether a request is about the pod that gets it.
type Kind uint8

// The kinds of requests.
const (
	// ForService is an ordinary request. It may offer an upgrade.
	ForService Kind = iota + 1
	// FromMonitor is a probe, a health check or a scrape of metrics, so it asks about this very pod.
	FromMonitor
)

// monitors has the prefixes of their User-Agents.
var monitors = []string{"kube-probe/", "Envoy/HC", "Prometheus/", "ELB-HealthChecker/", "GoogleHC/", "Consul Health Check"}

// forwardingHeaders are those that a gateway adds.
var forwardingHeaders = []string{"X-Forwarded-For", "X-Forwarded-Proto", "X-Forwarded-Host", "Forwarded"}

// Request is what the head of a request says about its handling. It holds none of the client's data.
type Request struct {
	BodyLength int64
	// Fingerprint covers the body only if a Table has followed the request.
	Fingerprint Fingerprint
	Kind        Kind
	// OffersH2C is true if the only upgrade that the request offers is HTTP/2.
	OffersH2C bool
	// OpensWebSocket is true if the upgrade is no mere offer, because the client fails without it.
	OpensWebSocket bool
	// MayWrite is false for GET and HEAD, which change nothing (RFC 9110, section 9.2.1).
	MayWrite bool
	// IsForwarded is true if the request has a header that a gateway adds, such as X-Forwarded-For.
	IsForwarded                                bool
	isHead, expectsContinue, logsIn, hasCookie bool
}

// Response is what the head of a response says about its handling.
type Response struct {
	BodyLength int64
	// IsInterim is true if another response follows, as it does after 100 Continue.
	IsInterim bool
	// NeedsConnection is true if the client must go on with the same connection: the application switches protocols, or
	// asks for the next step of a login.
	NeedsConnection bool
	// Session is the kind of session that the response begins.
	Session session.Kind
	status  int
}

var readers = sync.Pool{New: func() any { return bufio.NewReader(nil) }}

// ParseRequest parses the head of a request.
func ParseRequest(head []byte) (Request, error) {
	in := readers.Get().(*bufio.Reader)
	defer readers.Put(in)
	in.Reset(bytes.NewReader(head))
	r, err := http.ReadRequest(in)
	if err != nil || r.ProtoMajor != 1 || r.Method == http.MethodConnect || isAmbiguous(head, r.Header, r.TransferEncoding != nil) {
		return Request{}, ErrNotPlain
	}
	return Request{
		BodyLength: r.ContentLength, Kind: kindOf(r), OffersH2C: slices.Equal(r.Header["Upgrade"], []string{"h2c"}),
		Fingerprint:    fingerprintOfHead(r),
		OpensWebSocket: strings.EqualFold(r.Header.Get("Upgrade"), "websocket"),
		MayWrite:       r.Method != http.MethodGet && r.Method != http.MethodHead,
		IsForwarded:    slices.ContainsFunc(forwardingHeaders, func(name string) bool { return r.Header[name] != nil }),
		hasCookie:      r.Header["Cookie"] != nil,
		isHead:         r.Method == http.MethodHead, expectsContinue: r.Header["Expect"] != nil,
		logsIn: slices.ContainsFunc(r.Header["Authorization"], logsConnectionIn) || slices.ContainsFunc(r.Header["Proxy-Authorization"], logsConnectionIn),
	}, nil
}

// logsConnectionIn reports whether credentials are for a whole connection, instead of one request (RFC 4559).
func logsConnectionIn(credentials string) bool {
	scheme, _, _ := strings.Cut(credentials, " ")
	return strings.EqualFold(scheme, "NTLM") || strings.EqualFold(scheme, "Negotiate")
}

// kindOf takes a request without Host for a monitor's, because the health checks of some proxies have none. A known
// User-Agent counts only without a body: Prometheus also sends samples and alerts.
func kindOf(r *http.Request) Kind {
	agent := r.UserAgent()
	if r.Host == "" || r.ContentLength == 0 && slices.ContainsFunc(monitors, func(prefix string) bool { return strings.HasPrefix(agent, prefix) }) {
		return FromMonitor
	}
	return ForService
}

// ParseResponse parses the head of a response to the request.
func (request Request) ParseResponse(head []byte) (Response, error) {
	in := readers.Get().(*bufio.Reader)
	defer readers.Put(in)
	in.Reset(bytes.NewReader(head))
	r, err := http.ReadResponse(in, nil) //nolint:bodyclose // the reader holds no body
	if err != nil || r.ProtoMajor != 1 || isAmbiguous(head, r.Header, r.TransferEncoding != nil) {
		return Response{}, ErrNotPlain
	}
	kind := session.None
	if !request.MayWrite && !request.isHead {
		kind = session.OfAnswer(r.StatusCode, r.Header)
	}
	if r.StatusCode == http.StatusSwitchingProtocols {
		return Response{BodyLength: UntilClose, NeedsConnection: true, Session: kind, status: r.StatusCode}, nil
	}
	isChallenge := r.StatusCode == http.StatusUnauthorized || r.StatusCode == http.StatusProxyAuthRequired
	response := Response{BodyLength: r.ContentLength, IsInterim: r.StatusCode < http.StatusOK, NeedsConnection: request.logsIn && isChallenge, Session: kind, status: r.StatusCode}
	if request.isHead {
		response.BodyLength = 0
	} else if r.ContentLength < 0 && r.TransferEncoding == nil {
		response.BodyLength = UntilClose
	}
	return response, nil
}

// isAmbiguous reports whether two programs may disagree about where a message ends (RFC 9112, section 11.2).
// net/http accepts some of these messages.
func isAmbiguous(head []byte, header http.Header, isChunked bool) bool {
	for name := range header {
		if !httpguts.ValidHeaderFieldName(name) {
			return true
		}
	}
	conflicting := "Transfer-Encoding"
	if isChunked {
		conflicting = "Content-Length"
	}
	for line := range bytes.Lines(head) {
		if !isPlainLine(line) || line[0] == ' ' || line[0] == '\t' || IsHeader(line, conflicting) {
			return true
		}
	}
	return false
}

// isPlainLine reports whether a line ends with CRLF, and has no other CR.
func isPlainLine(line []byte) bool {
	return bytes.HasSuffix(line, []byte("\r\n")) && bytes.IndexByte(line, '\r') == len(line)-2
}

// IsHeader reports whether a line of a head is the header with the given name.
func IsHeader(line []byte, name string) bool {
	return len(line) > len(name) && line[len(name)] == ':' && bytes.EqualFold(line[:len(name)], []byte(name))
}
