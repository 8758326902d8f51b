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
	// settled is how long the server must be silent before an unexpected answer counts as complete.
	// It is shorter than the time after which a server counts as hung.
	settled = time.Second
	// begins is how many bytes are enough to recognise the usual answer.
	begins = 4
)

// TCP sends some bytes on a new connection, and expects an answer that contains others.
type TCP struct {
	Send, Expect []byte
	TLS          *tls.Config
	// AskForTLS is sent before the TLS handshake. A server that agrees answers S. Empty: the handshake
	// comes first.
	AskForTLS []byte
	// Refused explains an unexpected answer. nil: the user has chosen Send and Expect.
	Refused func(answer []byte) error

	// usual is the beginning of the last expected answer. Some servers send a greeting before they
	// are asked, and may hang after it.
	usual atomic.Pointer[[]byte]
}

// Multiplexes returns false: an open connection may occupy a worker of the server.
func (t *TCP) Multiplexes() bool { return false }

// Open sends nothing, except for a TLS handshake.
func (t *TCP) Open(ctx context.Context, conn net.Conn) (Asker, error) {
	if err := t.askForTLS(conn); err != nil {
		return nil, err
	}
	conn, err := overTLS(ctx, conn, t.TLS)
	if err != nil {
		return nil, err
	}
	return func(context.Context) error {
		_, writing := conn.Write(t.Send)
		got := make([]byte, 0, 512)
		for {
			if len(got) == cap(got) {
				got = append(got, 0)[:len(got)]
			}
			n, err := conn.Read(got[len(got):cap(got)])
			got = got[:len(got)+n]
			switch {
			case bytes.Contains(got, t.Expect):
				began := bytes.Clone(got[:min(len(got), begins)])
				t.usual.Store(&began)
				hangUp(conn)
				return nil
			case len(got) >= maxAnswer, err != nil && len(got) > 0 && !errors.Is(err, os.ErrDeadlineExceeded):
				return t.refused(got)
			case errors.Is(err, os.ErrDeadlineExceeded):
				if !t.begunAsUsual(got) {
					return t.refused(got)
				}
				err = conn.SetReadDeadline(time.Time{}) // this was the usual greeting, so wait for the rest
			case err == nil && !t.begunAsUsual(got):
				err = conn.SetReadDeadline(time.Now().Add(settled))
			}
			if err != nil {
				return unanswered(conn, errors.Join(err, writing))
			}
		}
	}, nil
}

func (t *TCP) askForTLS(conn net.Conn) error {
	if t.TLS == nil || len(t.AskForTLS) == 0 {
		return nil
	}
	_, err := conn.Write(t.AskForTLS)
	answer := make([]byte, 1)
	if err == nil {
		_, err = conn.Read(answer)
	}
	switch {
	case err != nil:
		return unanswered(conn, err)
	case answer[0] != 'S':
		return errNoTLS
	}
	return nil
}

func (t *TCP) begunAsUsual(got []byte) bool {
	usual := t.usual.Load()
	return usual != nil && bytes.HasPrefix(got, *usual)
}

// longest returns the longest printable text in an answer. Usually this is the error message.
func longest(b []byte) []byte {
	var most []byte
	for _, text := range bytes.FieldsFunc(b, func(r rune) bool { return r == unicode.ReplacementChar || !unicode.IsPrint(r) }) {
		if len(text) > len(most) {
			most = text
		}
	}
	return most
}

// refused explains an unexpected answer.
func (t *TCP) refused(answer []byte) error {
	if t.Refused != nil {
		return t.Refused(answer)
	}
	return unexpected(answer, ", which doesn't contain expect of servers.probe.tcp: do what the answer says, or change send and expect")
}

// unexpected returns an Unaskable that quotes an answer. advice begins with a comma or a colon, or is
// empty. The text may contain a number that differs each time, so the Unaskable has a Topic.
func unexpected(answer []byte, advice string) error {
	return &probe.Unaskable{Answered: true, Topic: "unexpected", Why: "it answers " + readable(longest(answer)) + advice}
}

// hangUp ends a TLS connection properly. Otherwise, some servers log an error.
func hangUp(conn net.Conn) {
	if s, ok := conn.(*tlsConn); ok {
		_ = s.CloseWrite() // the server has answered, so an error no longer matters
	}
}
