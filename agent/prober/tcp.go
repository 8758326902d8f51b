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

	"github.com/rollcall-dev/rollcall/agent/probe"
)

const (
	// unexpectedAnswerReadTimeout is how long the probe waits for more bytes when what it has read so far
	// isn't the expected answer. It is shorter than the time after which an application counts as hung.
	unexpectedAnswerReadTimeout = time.Second
	// goodAnswerPrefixBytes is how many leading bytes of an expected answer are remembered, to recognise the
	// application's greeting.
	goodAnswerPrefixBytes = 4
)

// TCPProbe sends the bytes Send on a new connection, and waits for an answer that contains Expect.
type TCPProbe struct {
	Send, Expect []byte
	TLS          *tls.Config
	// StartTLSRequest is sent before the TLS handshake to ask the application for TLS, and the application must answer
	// "S". If StartTLSRequest is empty, the TLS handshake starts immediately.
	StartTLSRequest []byte
	// ExplainUnexpectedAnswer turns an unexpected answer into an error with advice for the user. The built-in
	// database probes set it. It is nil if the user has chosen Send and Expect.
	ExplainUnexpectedAnswer func(answer []byte) error

	// lastGoodAnswerPrefix holds the first bytes of the last answer that contained Expect. It lets the probe
	// recognise an application that sends its usual greeting and then hangs.
	lastGoodAnswerPrefix atomic.Pointer[[]byte]
}

// Multiplexes returns false: an open connection may occupy a worker of the application.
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
				prefix := bytes.Clone(got[:min(len(got), goodAnswerPrefixBytes)])
				t.lastGoodAnswerPrefix.Store(&prefix)
				sendTLSCloseNotify(conn)
				return nil
			case len(got) >= maxAnswerBytes, err != nil && len(got) > 0 && !errors.Is(err, os.ErrDeadlineExceeded):
				return t.errorForUnexpectedAnswer(got)
			case errors.Is(err, os.ErrDeadlineExceeded):
				if !t.startsLikeGoodAnswer(got) {
					return t.errorForUnexpectedAnswer(got)
				}
				err = conn.SetReadDeadline(time.Time{}) // The application has sent its usual greeting, so wait for the rest without a deadline.
			case err == nil && !t.startsLikeGoodAnswer(got):
				err = conn.SetReadDeadline(time.Now().Add(unexpectedAnswerReadTimeout))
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

func (t *TCPProbe) startsLikeGoodAnswer(got []byte) bool {
	prefix := t.lastGoodAnswerPrefix.Load()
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

// errorForUnexpectedAnswer explains an unexpected answer.
func (t *TCPProbe) errorForUnexpectedAnswer(answer []byte) error {
	if t.ExplainUnexpectedAnswer != nil {
		return t.ExplainUnexpectedAnswer(answer)
	}
	answer = []byte(hideEcho(string(answer), string(t.Send)))
	return unexpectedAnswerError(answer, ", which doesn't contain expect of servers.probe.tcp: do what the answer says, or change send and expect")
}

// unexpectedAnswerError returns an InconclusiveError that quotes the application's answer, followed by advice.
// advice must be empty, or begin with a comma or a colon. The error has a fixed DedupKey, because the answer
// may contain a number that differs each time.
func unexpectedAnswerError(answer []byte, advice string) error {
	return &probe.InconclusiveError{PodAnswered: true, DedupKey: "unexpected", Reason: "it answers " + quotePrintable(longestPrintableText(answer)) + advice}
}

// sendTLSCloseNotify ends a TLS connection properly. Otherwise, some applications log an error.
func sendTLSCloseNotify(conn net.Conn) {
	if s, ok := conn.(*tlsConn); ok {
		_ = s.CloseWrite() // the application has answered, so an error no longer matters
	}
}
