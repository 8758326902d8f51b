package prober

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// redisRetryInterval is how long an application that has refused PING gets only QUIT. Redis counts each refusal in
// its error statistics, and keeps a failed login in ACL LOG.
const redisRetryInterval = 10 * time.Minute

// RedisProbe probes Redis or Valkey with PING. The answers BUSY, LOADING and MASTERDOWN are failures, because
// the application then refuses the commands of all clients.
//
// An application with a password answers NOAUTH before it looks at its own state, and the commands that need no
// password work in every state. So the probe logs in as a user without a password. If that user doesn't
// exist, the probe sends QUIT, which only shows whether the application answers at all.
//
// The probe doesn't see CLUSTERDOWN, because it names no key. Clients of a cluster choose their pod by the
// key, so moving them wouldn't help.
type RedisProbe struct {
	TLS *tls.Config

	// lastRequest is the request that the application has accepted last. nil: none yet.
	lastRequest atomic.Pointer[redisRequest]
}

// redisRequest is what a RedisProbe sends.
type redisRequest struct {
	needsLogin bool
	command    string
	expiresAt  time.Time // when to try PING again. Zero: never.
}

// NewRedisProbe returns a probe for one pod.
func NewRedisProbe(tlsConfig *tls.Config) *RedisProbe { return &RedisProbe{TLS: tlsConfig} }

// Multiplexes returns false: each request also shows whether the application accepts connections.
func (r *RedisProbe) Multiplexes() bool { return false }

// Open sends nothing, except for a TLS handshake.
func (r *RedisProbe) Open(ctx context.Context, conn net.Conn) (ProbeFunc, error) {
	conn, err := startTLS(ctx, conn, r.TLS)
	if err != nil {
		return nil, err
	}
	return func(context.Context) error {
		defer sendTLSCloseNotify(conn)
		return classifyConnError(conn, r.check(redisSession{conn, bufio.NewReader(conn)}, time.Now()))
	}, nil
}

// check sends the request that worked last. If the application refuses it, check tries the next best one.
func (r *RedisProbe) check(s redisSession, now time.Time) error {
	request := redisRequest{command: "PING"}
	if last := r.lastRequest.Load(); last != nil && (last.expiresAt.IsZero() || now.Before(last.expiresAt)) {
		request = *last
	}
	for {
		refusal, err := s.send(request)
		if err != nil {
			return err
		}
		switch code, _, _ := strings.Cut(refusal, " "); {
		case refusal == "":
			r.lastRequest.Store(&request)
			return nil
		case code == wire.RedisBusyError, code == "LOADING", code == "MASTERDOWN":
			r.lastRequest.Store(&request)
			return &ApplicationError{Status: code}
		case strings.Contains(refusal, "max number of clients"):
			return unexpectedAnswerError([]byte(refusal), connectionLimitAdvice("maxclients"))
		case code == "DENIED", request.command == "QUIT": // DENIED is protected mode, which closes the connection.
			r.lastRequest.Store(nil)
			return unexpectedAnswerError([]byte(refusal), "")
		case (code == "NOAUTH" || code == "NOPERM") && !request.needsLogin:
			request.needsLogin = true
		case code == "MISCONF" && request.command == "PING":
			// An application that can't write to its disk refuses PING, but serves reads. DBSIZE is a cheap one.
			request.command = "DBSIZE"
		default:
			request = redisRequest{command: "QUIT", expiresAt: now.Add(redisRetryInterval)}
		}
	}
}

// redisSession sends commands that have one line as their answer.
type redisSession struct {
	conn    io.Writer
	answers *bufio.Reader
}

// send returns the application's error message, or "" if the application has accepted the request.
func (s redisSession) send(request redisRequest) (refusal string, err error) {
	if request.needsLogin {
		// A user without a password accepts any password.
		if refusal, err := s.run("AUTH " + databaseUser + " none"); refusal != "" || err != nil {
			return refusal, err
		}
	}
	return s.run(request.command)
}

func (s redisSession) run(command string) (refusal string, err error) {
	// An application that refuses the connection sends the reason and closes it. Read the reason even if the
	// write fails.
	_, _ = io.WriteString(s.conn, command+"\r\n")
	first, err := s.answers.Peek(1)
	if err != nil {
		return "", err
	}
	if !strings.Contains("+:-", string(first)) {
		answer, _ := s.answers.Peek(s.answers.Buffered()) // buffered bytes can't fail
		return "", unexpectedAnswerError(answer, ": check servers.port and servers.probe.tcp.preset")
	}
	line, err := s.answers.ReadSlice('\n')
	if err != nil || line[0] != '-' {
		return "", err
	}
	return cmp.Or(strings.TrimSpace(string(line[1:])), "ERR"), nil
}
