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

	"github.com/rollcall-dev/rollcall/internal/probe"
)

const (
	// maxAnswer limits how much of an answer is read.
	maxAnswer = 64 << 10
	userAgent = "rollcall-probe"
)

// Way says how to ask servers of one kind.
type Way interface {
	// Open prepares a new connection for questions. A TLS handshake, and all else that it sends,
	// count as part of the first question.
	Open(ctx context.Context, conn net.Conn) (Asker, error)
	// Multiplexes reports whether one connection can carry many questions at a time. An open
	// connection then occupies no worker of the server, and the probe keeps one. Otherwise each
	// question gets a new connection.
	Multiplexes() bool
}

// Asker asks one question and waits for the whole answer. It returns a WrongAnswer if the server
// reports an error of its own, an Unaskable if the result doesn't say how the server works, and
// another error if there was no answer. It ends when ctx or the connection ends.
type Asker func(ctx context.Context) error

// WrongAnswer is an answer that reports an error of the server, such as "503".
type WrongAnswer struct{ Got string }

func (w *WrongAnswer) Error() string { return "it answers " + w.Got }

// Never is a Way that asks nothing. It reports why the settings of the probe don't work.
type Never struct{ Why string }

// Multiplexes returns false.
func (n Never) Multiplexes() bool { return false }

// Open returns the reason as an Unaskable.
func (n Never) Open(context.Context, net.Conn) (Asker, error) {
	return nil, &probe.Unaskable{Why: n.Why}
}

// Credentials are headers from a source that may change or be missing. The methods don't block and
// may be called concurrently.
type Credentials interface {
	// Headers returns the headers to send, which callers must not change, or why there are none.
	// Both are nil while the headers are being read.
	Headers() (http.Header, *probe.Unaskable)
	// Refused records that a server refused the headers: they may be out of date. It returns what
	// to report.
	Refused(code int) *probe.Unaskable
}

// errNotYet means that the question isn't ready yet, and follows soon.
var errNotYet = errors.New("the credentials for the question are being read")

type tlsConn struct {
	*tls.Conn
	wanted atomic.Bool // the server asked for a client certificate
}

// overTLS starts TLS on a connection. Without a config, it returns the connection unchanged.
func overTLS(ctx context.Context, conn net.Conn, config *tls.Config, protocols ...string) (net.Conn, error) {
	if config == nil {
		return conn, nil
	}
	s := &tlsConn{}
	config = config.Clone()
	config.NextProtos = protocols
	config.DynamicRecordSizingDisabled = true // keeps a long question in one packet
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		s.wanted.Store(true)
		return &tls.Certificate{}, nil
	}
	s.Conn = tls.Client(conn, config)
	if err := s.HandshakeContext(ctx); err != nil {
		return nil, unanswered(s, err)
	}
	return s, nil
}

// unanswered explains why there was no answer, if the error allows it. Otherwise it returns the
// error.
func unanswered(conn net.Conn, err error) error {
	if _, known := errors.AsType[*probe.Unaskable](err); known || err == nil || errors.Is(err, errNotYet) {
		return err
	}
	s, secure := conn.(*tlsConn)
	bad, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	remote, alert := errors.AsType[*net.OpError](err)
	alert = alert && remote.Op == "remote error"
	_, plain := errors.AsType[tls.RecordHeaderError](err)
	switch {
	case untrusted:
		// The server's clients may trust another authority, so the server may be fine. The current
		// time is removed, or the message would change with each question.
		why, _, _ := strings.Cut(bad.Err.Error(), ": current time")
		return &probe.Unaskable{Answered: true, Why: "its certificate is not trusted (" + why + "): change caBundle or serverName in tls of servers.probe"}
	case secure && s.wanted.Load() && (alert || ended(err)):
		return &probe.Unaskable{Answered: alert, Ended: !alert, Why: "it requires a client certificate, which observers don't have: " +
			"let servers.probe ask a port or path that needs none, or make the certificate optional"}
	case alert:
		return &probe.Unaskable{Answered: true, Why: fmt.Sprintf("it refuses the TLS connection (%v): check tls.serverName of servers.probe", remote.Err)}
	case plain:
		return &probe.Unaskable{Answered: true, Why: "it doesn't speak TLS on servers.port: remove tls from servers.probe"}
	case !ended(err):
		return &probe.Unaskable{Answered: true, Topic: "nonsense", Why: "its answer can't be understood (" + readable([]byte(err.Error())) + "): check servers.port and the kind of servers.probe"}
	case secure:
		return &probe.Unaskable{Ended: true, Why: "it closes TLS connections without an answer: check tls of servers.probe, and whether a firewall or a service mesh lets the agents in"}
	}
	return &probe.Unaskable{Ended: true, Why: "it closes connections without an answer. If a service mesh requires mutual TLS, allow plain connections to servers.port " +
		"(in Istio, a PeerAuthentication with mode PERMISSIVE for the port). If the server speaks TLS, set tls in servers.probe"}
}

// ended reports whether the connection ended. Otherwise the server sent something that can't be
// understood.
func ended(err error) bool {
	var ne net.Error
	return endedByPeer(err) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed) ||
		errors.Is(err, context.Canceled) || errors.As(err, &ne) && ne.Timeout()
}

// readable quotes the printable text in what a server sent.
func readable(b []byte) string {
	const most = 160
	text := strings.Join(strings.FieldsFunc(string(b), func(r rune) bool {
		return r == unicode.ReplacementChar || !unicode.IsPrint(r)
	}), " ")
	if r := []rune(text); len(r) > most {
		text = string(r[:most]) + "…"
	}
	return strconv.Quote(text)
}

// Unescape reads the escapes in a probe's send and expect: \r, \n, \t, \\ and \xNN.
func Unescape(s string) ([]byte, error) {
	out := make([]byte, 0, len(s))
	for i := 0; i < len(s); i++ {
		if s[i] != '\\' {
			out = append(out, s[i])
			continue
		}
		if i++; i == len(s) {
			return nil, fmt.Errorf("%q ends with a backslash: write \\\\ for one", s)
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
				return nil, fmt.Errorf("%q: after \\x come two hexadecimal digits", s)
			}
			b, err := strconv.ParseUint(s[i+1:i+3], 16, 8)
			if err != nil {
				return nil, fmt.Errorf("%q: after \\x come two hexadecimal digits", s)
			}
			out = append(out, byte(b))
			i += 2
		default:
			return nil, fmt.Errorf("%q: \\%c is not known: after a backslash comes one of r, n, t, \\ and xNN", s, s[i])
		}
	}
	return out, nil
}
