package prober

import (
	"bufio"
	"errors"
	"strings"
	"testing"
	"time"
)

// The tests in test/databases show that real instances of Redis give these answers.
func TestRedisProbeRemembersWhatTheApplicationAccepts(t *testing.T) {
	const login = "AUTH rollcall none"
	type exchange struct {
		after                   time.Duration
		answers, sent, wantFail string
	}
	for name, exchanges := range map[string][]exchange{
		"a server without a password gets PING": {
			{0, "+PONG", "PING", ""}, {0, "-BUSY Redis is busy", "PING", "BUSY"}, {0, "+PONG", "PING", ""},
		},
		"a server with a password gets a login": {
			{0, "-NOAUTH;+OK;+PONG", "PING;" + login + ";PING", ""}, {time.Hour, "+OK;-LOADING wait", login + ";PING", "LOADING"},
		},
		"a refused login is repeated only after a long time": {
			{0, "-NOAUTH;-WRONGPASS;+OK", "PING;" + login + ";QUIT", ""},
			{redisRetryInterval - time.Second, "+OK", "QUIT", ""},
			{redisRetryInterval, "-NOAUTH;+OK;+PONG", "PING;" + login + ";PING", ""},
		},
		"a server that can't save gets a read": {
			{0, "-MISCONF no disk;:3", "PING;DBSIZE", ""}, {time.Hour, "-BUSY Redis is busy", "DBSIZE", "BUSY"},
		},
		"a server without PING gets QUIT": {{0, "-ERR unknown command;+OK", "PING;QUIT", ""}},
	} {
		t.Run(name, func(t *testing.T) {
			var p RedisProbe
			lines := func(s string) string { return strings.ReplaceAll(s, ";", "\r\n") + "\r\n" }
			for i, e := range exchanges {
				var sent strings.Builder
				err := p.check(redisSession{&sent, bufio.NewReader(strings.NewReader(lines(e.answers)))}, time.Unix(0, 0).Add(e.after))
				var failure string
				if appErr, ok := errors.AsType[*ApplicationError](err); ok {
					failure, err = appErr.Status, nil
				}
				if err != nil || failure != e.wantFail || sent.String() != lines(e.sent) {
					t.Errorf("request %d: sent %q, and got the failure %q (%v); want %q and %q", i+1, sent.String(), failure, err, e.sent, e.wantFail)
				}
			}
		})
	}
}

func FuzzRedis(f *testing.F) {
	f.Add("+PONG\r\n")
	f.Add("-NOAUTH\r\n+OK\r\n-MISCONF\r\n+OK\r\n-NOPERM\r\n+OK\r\n")
	f.Add("HTTP/1.1 400 Bad Request")
	f.Fuzz(func(t *testing.T, answers string) {
		var sent strings.Builder
		_ = new(RedisProbe).check(redisSession{&sent, bufio.NewReader(strings.NewReader(answers))}, time.Unix(0, 0))
		if n := strings.Count(sent.String(), "\n"); n > 6 {
			t.Errorf("sent %d commands: %q", n, sent.String())
		}
	})
}
