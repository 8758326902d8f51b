package prober

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/rollcall-dev/rollcall/internal/probe"
)

const (
	// unexpectedAnswerTimeout is how long the server must be silent before an unexpected answer counts as complete.
	// It is shorter than the time after which a server counts as hung.
	unexpectedAnswerTimeout = time.Second
	// knownPrefixBytes is how many leading bytes of an expected answer are remembered, to recognise the
	// server's greeting.
	knownPrefixBytes = 4
)

// TCPProbe sends the bytes Send on a new connection, and waits for an answer that contains Expect.
type TCPProbe struct {
	Send, Expect []byte
	TLS          *tls.Config
	// StartTLSRequest is sent before the TLS handshake. A server that agrees answers "S". If it is empty, the
	// handshake comes first.
	StartTLSRequest []byte
	// ExplainRejection turns an unexpected answer into an error. It is nil if the user has chosen Send and
	// Expect.
	ExplainRejection func(answer []byte) error

	// knownPrefix is the beginning of the last expected answer. Some servers send a greeting before any
	// request, and may hang after it.
	knownPrefix atomic.Pointer[[]byte]
}

// Multiplexes returns false: an open connection may occupy a worker of the server.
func (t *TCPProbe) Multiplexes() bool { return false }

// Open sends nothing, except for a TLS handshake.
func (t *TCPProbe) Open(ctx context.Context, conn net.Conn) (ProbeFunc, error) {
	if err := t.negotiateTLS(conn); err != nil {
		return nil, err
	}
	conn, err := startTLS(ctx, conn, t.TLS)
	if err != nil {
		return nil, err
	}
	return func(context.Context) error {
		_, writeErr := conn.Write(t.Send)
		got := make([]byte, 0, 512)
		for {
			if len(got) == cap(got) {
				got = append(got, 0)[:len(got)]
			}
			n, err := conn.Read(got[len(got):cap(got)])
			got = got[:len(got)+n]
			switch {
			case bytes.Contains(got, t.Expect):
				prefix := bytes.Clone(got[:min(len(got), knownPrefixBytes)])
				t.knownPrefix.Store(&prefix)
				sendTLSCloseNotify(conn)
				return nil
			case len(got) >= maxAnswerBytes, err != nil && len(got) > 0 && !errors.Is(err, os.ErrDeadlineExceeded):
				return t.rejectionError(got)
			case errors.Is(err, os.ErrDeadlineExceeded):
				if !t.hasKnownPrefix(got) {
					return t.rejectionError(got)
				}
				err = conn.SetReadDeadline(time.Time{}) // this was the usual greeting, so wait for the rest
			case err == nil && !t.hasKnownPrefix(got):
				err = conn.SetReadDeadline(time.Now().Add(unexpectedAnswerTimeout))
			}
			if err != nil {
				return classifyConnError(conn, errors.Join(err, writeErr))
			}
		}
	}, nil
}

func (t *TCPProbe) negotiateTLS(conn net.Conn) error {
	if t.TLS == nil || len(t.StartTLSRequest) == 0 {
		return nil
	}
	_, err := conn.Write(t.StartTLSRequest)
	answer := make([]byte, 1)
	if err == nil {
		_, err = conn.Read(answer)
	}
	switch {
	case err != nil:
		return classifyConnError(conn, err)
	case answer[0] != 'S':
		return errNoTLS
	}
	return nil
}

func (t *TCPProbe) hasKnownPrefix(got []byte) bool {
	prefix := t.knownPrefix.Load()
	return prefix != nil && bytes.HasPrefix(got, *prefix)
}

// longestPrintableText returns the longest printable text in an answer. Usually this is the error message.
func longestPrintableText(b []byte) []byte {
	var longest []byte
	for _, text := range bytes.FieldsFunc(b, func(r rune) bool { return r == unicode.ReplacementChar || !unicode.IsPrint(r) }) {
		if len(text) > len(longest) {
			longest = text
		}
	}
	return longest
}

// rejectionError explains an unexpected answer.
func (t *TCPProbe) rejectionError(answer []byte) error {
	if t.ExplainRejection != nil {
		return t.ExplainRejection(answer)
	}
	return unexpectedAnswerError(answer, ", which doesn't contain expect of servers.probe.tcp: do what the answer says, or change send and expect")
}

// unexpectedAnswerError returns an InconclusiveError that quotes an answer. advice begins with a comma or a
// colon, or is empty. The answer may contain a number that differs each time, so the error has a ReasonKey.
func unexpectedAnswerError(answer []byte, advice string) error {
	return &probe.InconclusiveError{ServerAnswered: true, ReasonKey: "unexpected", Reason: "it answers " + quotePrintable(longestPrintableText(answer)) + advice}
}

// sendTLSCloseNotify ends a TLS connection properly. Otherwise, some servers log an error.
func sendTLSCloseNotify(conn net.Conn) {
	if s, ok := conn.(*tlsConn); ok {
		_ = s.CloseWrite() // the server has answered, so an error no longer matters
	}
}
