package client

import (
	"sync"
	"time"
)

// Limits on the size of the resendBuffer.
const (
	maxResendMessages = 64
	maxResendBytes    = 64 << 10
)

// resendBuffer holds recently acknowledged messages, so that the client can send them again if their server
// fails (see Config.Resend).
type resendBuffer struct {
	retention time.Duration // how long messages are kept (Config.Resend); zero disables the buffer

	mu         sync.Mutex
	messages   []ackedMessage // oldest first
	totalBytes int
}

type ackedMessage struct {
	ackedAt time.Time
	topic   string
	payload []byte
}

func (r *resendBuffer) add(now time.Time, topic string, payload []byte) {
	if r.retention == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.messages = append(r.messages, ackedMessage{now, topic, payload})
	r.totalBytes += len(topic) + len(payload)
	for len(r.messages) > 0 && (len(r.messages) > maxResendMessages || r.totalBytes > maxResendBytes || now.Sub(r.messages[0].ackedAt) > r.retention) {
		r.totalBytes -= len(r.messages[0].topic) + len(r.messages[0].payload)
		r.messages[0] = ackedMessage{}
		r.messages = r.messages[1:]
	}
}

// takeAll empties the buffer. It returns the messages that were acknowledged within the retention period
// before the connection was lost.
func (r *resendBuffer) takeAll(connLostAt time.Time) []ackedMessage {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []ackedMessage
	for _, p := range r.messages {
		if connLostAt.Sub(p.ackedAt) <= r.retention {
			out = append(out, p)
		}
	}
	r.messages, r.totalBytes = nil, 0
	return out
}
