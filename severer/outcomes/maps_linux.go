package outcomes

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/session"
)

// These are values of the enums protocol, request and subscription in bpf/state.h.
const (
	takesTurns, http2, abandoned, ignored = 0, 1, 2, 3
	request, tlsHello, shortRequest       = 1, 2, 3
	subscribing                           = 1
	likelyRequest                         = 7
)

// These types have the layouts of bpf/state.h.
type (
	serverKey struct {
		Address [16]byte
		Port    uint32
	}
	server struct {
		ID                       uint32
		DoErrorsFail, SpeaksGRPC uint16
		Padding                  [64]byte
		AnsweredAt, PromptAt     time.Duration
		SessionAnswers           policy.SessionAnswers
		Counts                   Counts
	}
	connKey struct {
		ServerID, ClientPort uint32
		Client               [16]byte
	}
	conn struct {
		AskedAt, SentAt, ReceivedAt time.Duration
		FirstByte, NextByte         struct{ Client, Server uint32 }
		CheckedIn, TicketSize       uint16
		Protocol, Request           uint8
		IsNew, IsOneWay             bool
		AwaitsTickets, IsProbe      bool
		HasPreface, IsDraining      bool
		IsTLS, HasHandshake         bool
		HasTrailers, HasMessage     bool
		IsHTTP1                     bool
		Session                     session.Kind
		Subscription                uint8
		PromptAnswers               uint8
		HeartbeatSize, MessageSize  uint16
		CopyID                      uint32
		Padding                     [4]byte
		LostAt                      time.Duration
		LastStream, OpenStreams     uint32
		Client, Server              framing
	}
	framing struct {
		Boundary, Offset uint64
		NextFrame        uint32
		Header           [9]byte
		HeaderSize       uint8
		IsExact          bool
		Settings         settingKinds
	}
	streamKey struct {
		Conn          connKey
		FirstByte, ID uint32
	}
	stream struct {
		AskedAt             time.Duration
		Offset              uint64
		CalledAt, RepliedAt time.Duration
		Body                uint8
		HasReply            bool
		Padding             [6]byte
	}
	prefixKey struct {
		Bits    uint32
		Address [16]byte
	}
)
