package prober

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"unicode"

	"github.com/rollcall-dev/rollcall/agent/probe"
)

const (
	// maxAnswerBytes limits how much of an answer is read.
	maxAnswerBytes = 64 << 10
	userAgent      = "rollcall-probe"
)

// Protocol probes applications of one kind, such as HTTP or gRPC.
type Protocol interface {
	// Open prepares a new connection for requests. A TLS handshake, and anything else that Open sends, counts
	// as part of the first request.
	Open(ctx context.Context, conn net.Conn) (ProbeFunc, error)
	// Multiplexes reports whether one connection can carry many requests at a time. If so, an idle connection
	// doesn't occupy a worker of the application, and the probe keeps a connection open. Otherwise the probe opens
	// a new connection for each request.
	Multiplexes() bool
}

// ProbeFunc sends one request and waits for the whole answer. It returns an ApplicationError if the application reports
// an error of its own, and an InconclusiveError if the outcome doesn't show whether the application works. Any
// other error means that there was no answer. It returns when ctx or the connection ends.
type ProbeFunc func(ctx context.Context) error

// ApplicationError is an answer that reports an error of the application, such as "503".
type ApplicationError struct{ Status string }

func (e *ApplicationError) Error() string { return "it answers " + e.Status }

// MisconfiguredProbe is a Protocol that sends nothing. It reports why the settings of the probe don't work.
type MisconfiguredProbe struct{ Reason string }

// Multiplexes returns false.
func (p MisconfiguredProbe) Multiplexes() bool { return false }

// Open returns the reason as an InconclusiveError.
func (p MisconfiguredProbe) Open(context.Context, net.Conn) (ProbeFunc, error) {
	return nil, &probe.InconclusiveError{Reason: p.Reason}
}

// Credentials supplies the authentication headers of a probe, from a source that may change or be missing.
// Its methods don't block and may be called concurrently.
type Credentials interface {
	// Headers returns the headers to send, or an error that explains why they are unavailable. Both results
	// are nil while the headers are still being loaded. Callers must not modify the headers.
	Headers() (http.Header, *probe.InconclusiveError)
	// RecordAuthFailure records that an application rejected the headers, which may be out of date. It returns the
	// error to report.
	RecordAuthFailure(code int) *probe.InconclusiveError
}

// errRetryLater means that the outcome of this probe request must be ignored, and that a later request is
// expected to work.
var errRetryLater = errors.New("the probe will be repeated")

type tlsConn struct {
	*tls.Conn
	clientCertRequested atomic.Bool
}

// startTLS starts TLS on a connection. Without a config, it returns the connection unchanged.
func startTLS(ctx context.Context, conn net.Conn, config *tls.Config, protocols ...string) (net.Conn, error) {
	if config == nil {
		return conn, nil
	}
	s := &tlsConn{}
	config = config.Clone()
	config.NextProtos = protocols
	config.DynamicRecordSizingDisabled = true // Use large TLS records, so that a long request stays in one packet.
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		s.clientCertRequested.Store(true)
		return &tls.Certificate{}, nil
	}
	s.Conn = tls.Client(conn, config)
	if err := s.HandshakeContext(ctx); err != nil {
		return nil, classifyConnError(s, err)
	}
	return s, nil
}

// isClassified reports whether err is nil, errRetryLater, an ApplicationError or an InconclusiveError.
func isClassified(err error) bool {
	_, isAppErr := errors.AsType[*ApplicationError](err)
	_, isInconclusive := errors.AsType[*probe.InconclusiveError](err)
	return isInconclusive || isAppErr || err == nil || errors.Is(err, errRetryLater)
}

// classifyConnError turns the error of a connection into an InconclusiveError with advice, unless it is already
// classified.
func classifyConnError(conn net.Conn, err error) error {
	if isClassified(err) {
		return err
	}
	s, isTLS := conn.(*tlsConn)
	certErr, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	opErr, alert := errors.AsType[*net.OpError](err)
	alert = alert && opErr.Op == "remote error"
	_, isPlaintext := errors.AsType[tls.RecordHeaderError](err)
	switch {
	case untrusted:
		// An untrusted certificate is inconclusive, because the application's clients may trust another
		// certificate authority. Remove the current time from the error message, so that the message is the
		// same for each request.
		reason, _, _ := strings.Cut(certErr.Err.Error(), ": current time")
		return &probe.InconclusiveError{PodAnswered: true, Reason: "its certificate is not trusted (" + reason + "): change caBundle or serverName in tls of servers.probe"}
	case isTLS && s.clientCertRequested.Load() && (alert || isConnClosed(err)):
		return &probe.InconclusiveError{PodAnswered: alert, ConnClosed: !alert, Reason: "it requires a client certificate, which observers don't have: " +
			"let servers.probe ask a port or path that needs none, or make the certificate optional"}
	case alert:
		return &probe.InconclusiveError{PodAnswered: true, Reason: fmt.Sprintf("it refuses the TLS connection (%v): check tls.serverName of servers.probe", opErr.Err)}
	case isPlaintext:
		return &probe.InconclusiveError{PodAnswered: true, Reason: "it doesn't speak TLS on servers.port: remove tls from servers.probe"}
	case !isConnClosed(err):
		return &probe.InconclusiveError{PodAnswered: true, DedupKey: "nonsense", Reason: "its answer can't be understood (" + quotePrintable([]byte(err.Error())) + "): check servers.port and the kind of servers.probe"}
	case isTLS:
		return &probe.InconclusiveError{ConnClosed: true, Reason: "it closes TLS connections without an answer: check tls of servers.probe, and whether a firewall or a service mesh lets the agents in"}
	}
	return &probe.InconclusiveError{ConnClosed: true, Reason: "it closes connections without an answer. If a service mesh requires mutual TLS, allow plain connections to servers.port " +
		"(in Istio, a PeerAuthentication with mode PERMISSIVE for the port). If the server speaks TLS, set tls in servers.probe"}
}

// isConnClosed reports whether err means that the connection ended. Other errors mean that the application sent
// something that can't be parsed.
func isConnClosed(err error) bool {
	var ne net.Error
	return isClosedByPeer(err) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed) ||
		errors.Is(err, context.Canceled) || errors.As(err, &ne) && ne.Timeout()
}

// quotePrintable returns the printable characters of b as a quoted string, shortened for use in an error
// message.
func quotePrintable(b []byte) string {
	const maxRunes = 160
	text := strings.Join(strings.FieldsFunc(string(b), func(r rune) bool {
		return r == unicode.ReplacementChar || !unicode.IsPrint(r)
	}), " ")
	if r := []rune(text); len(r) > maxRunes {
		text = string(r[:maxRunes]) + "…"
	}
	return strconv.Quote(text)
}

// Unescape decodes the escape sequences \r, \n, \t, \\ and \xNN in the fields "send" and "expect" of a TCP probe.
// Its errors don't quote the field, because it may hold a password.
func Unescape(s string) ([]byte, error) {
	out := make([]byte, 0, len(s))
	for i := 0; i < len(s); i++ {
		if s[i] != '\\' {
			out = append(out, s[i])
			continue
		}
		i++
		if i == len(s) {
			return nil, errors.New("it ends with a backslash: write \\\\ for one")
		}
		switch s[i] {
		case 'r':
			out = append(out, '\r')
		case 'n':
			out = append(out, '\n')
		case 't':
			out = append(out, '\t')
		case '\\':
			out = append(out, '\\')
		case 'x':
			if i+2 >= len(s) {
				return nil, errors.New("after \\x come two hexadecimal digits")
			}
			b, err := strconv.ParseUint(s[i+1:i+3], 16, 8)
			if err != nil {
				return nil, errors.New("after \\x come two hexadecimal digits")
			}
			out = append(out, byte(b))
			i += 2
		default:
			return nil, fmt.Errorf("\\%c is not known: after a backslash comes one of r, n, t, \\ and xNN", s[i])
		}
	}
	return out, nil
}
