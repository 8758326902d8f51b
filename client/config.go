package client

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/client/adaptive"
)

// Defaults of Config.
const (
	DefaultInterval   = 10 * time.Second
	DefaultJitter     = 0.1
	DefaultAckTimeout = 2 * time.Second
	// DefaultMinAckTimeout is the minimum retransmission timeout of TCP (RFC 6298, section 2.4).
	DefaultMinAckTimeout = time.Second
	DefaultMisses        = 2
	DefaultAvoidFor      = 30 * time.Second
	DefaultMinBackoff    = 50 * time.Millisecond
	DefaultMaxBackoff    = 5 * time.Second
)

// MaxResend is the maximum of Config.Resend.
const MaxResend = time.Minute

// Config configures a Client. Servers, Presence and ClientID are required.
type Config struct {
	// Servers are the addresses (host:port) to connect to first. These servers tell the client about
	// others. If the client reaches none of the others, it returns to these addresses.
	Servers []string
	// Presence is the "namespace/name" of the Presence that the client belongs to.
	Presence string
	// ClientID identifies the client in its Presence: 1 to 512 bytes of UTF-8.
	ClientID string

	// Token returns the credential. The client calls it before every attempt to connect, so you
	// can renew the token. It must return when its context ends, and allow concurrent calls.
	Token func(context.Context) (string, error)
	// Password is a credential that never changes. Set Token or Password, or neither to connect
	// anonymously.
	Password string

	// Interval is the time between two heartbeats, unless the server imposes a different interval. The server
	// reports the client as offline if it hears nothing for 1.5 × Interval (rounded up to seconds) plus the
	// grace period that is set in the Presence. Zero: DefaultInterval.
	Interval time.Duration
	// BackgroundInterval replaces Interval after a call of Client.Background, until Foreground is
	// called. Zero: Interval.
	BackgroundInterval time.Duration
	// Jitter is the largest fraction of the interval by which a heartbeat is sent early, at random. In
	// addition, the second heartbeat of a connection is sent at a random time within the interval. This
	// spreads out the heartbeats of clients that connected together. Jitter must be below 1. Zero means
	// DefaultJitter, or no jitter if Heartbeat is set. A negative value turns jitter off.
	Jitter float64
	// AlignTo puts the heartbeats at whole intervals from this time, in place of Jitter. Clients on one machine then
	// wake it up together. Give each machine another time. It is ignored if it is zero, or if Heartbeat is set.
	AlignTo time.Time
	// Heartbeat is a strategy that finds the longest interval that the network allows, for clients on
	// batteries and behind NATs: adaptive.NewBisect or adaptive.NewMars. Report changes on the device with
	// Client.NetworkChanged, Foreground, Background and Wake, and see HeartbeatState. Nil: the client uses
	// Interval and BackgroundInterval.
	Heartbeat adaptive.Strategy
	// HeartbeatState restores what the adaptive heartbeat strategy learned in an earlier process. Set it to
	// the value that Client.Heartbeat returned there. With the zero value, the strategy starts from the
	// beginning.
	HeartbeatState adaptive.State
	// Network names the network that the client starts on, so that the Heartbeat strategy can remember what
	// it learns there. Report later networks with Client.NetworkChanged. Empty: unknown, and the strategy
	// remembers nothing about it.
	Network string

	// Place is the client's kind of network and its region. The interval can depend on it
	// (clients.interval.overrides of the Presence). Report changes with Client.SetPlace. A client that sets
	// Place.Network also reports which intervals its connections survived. Empty: the client sends no place.
	Place Place

	// AckTimeout is the longest time that a heartbeat may stay unanswered. The client measures round trips,
	// and adapts its timeout between MinAckTimeout and AckTimeout, as TCP does (RFC 6298). On phones, set 8
	// s. Zero: DefaultAckTimeout.
	AckTimeout time.Duration
	// MinAckTimeout is the lower bound of the adaptive answer timeout. Set it to AckTimeout for a fixed
	// timeout. Zero: DefaultMinAckTimeout, or AckTimeout if that is less.
	MinAckTimeout time.Duration
	// Misses is the number of consecutive late heartbeat answers after which the client leaves the server.
	// After each late answer except the last, the client sends another heartbeat at once. It therefore leaves
	// a hung server Misses × AckTimeout after the first unanswered heartbeat.
	//
	// If Heartbeat is set, a late answer counts only if the server's kernel has acknowledged the heartbeat.
	// Otherwise a NAT may have dropped the connection, and the Heartbeat strategy decides whether to
	// reconnect.
	//
	// If a server answers late within AvoidFor after it accepted the client, the network or the client is
	// probably slow. The client therefore allows the next server twice as many late answers, up to four times
	// Misses.
	//
	// The client keeps the late connection until another server has accepted it, and stays if the late server
	// answers first. After two such searches without a healthy period in between, it searches only
	// every 2 to 4 minutes, or when the server has been silent for 12 s (12 × AckTimeout, if that is less).
	// A client that has changed its server twice in two minutes, and has had a slow answer in that time,
	// also leaves only after such a silence. Zero: DefaultMisses.
	Misses int
	// AvoidFor is how long the client avoids a server that it has left. The client still connects to that
	// server if no other is available, or if another server redirects it there. Servers are also recognized
	// by name, so this works behind a Service. Zero: DefaultAvoidFor.
	AvoidFor time.Duration
	// MinBackoff and MaxBackoff limit how long the client waits after it has tried every server without
	// success. The wait is random. Its upper bound starts at MinBackoff and doubles with each retry, up to
	// MaxBackoff. Watch uses the same backoff if a server has no capacity for another watcher. Zero:
	// DefaultMinBackoff and DefaultMaxBackoff.
	MinBackoff, MaxBackoff time.Duration

	// Attributes describe the client to its watchers: at most 16, together at most 1 KiB, and 3 KiB
	// as JSON. See Client.SetAttributes.
	Attributes map[string]string
	// Will is a message that watchers receive if the client goes offline without calling Close (MQTT's last
	// will). It can have at most 256 bytes. Nil: none.
	Will []byte
	// Resend guards against a server that acknowledges a message from Beat or Report, and then fails before
	// it has processed the message. After a lost connection, the client sends the next server all messages
	// that were acknowledged within this duration before the loss: at most 64 messages, together at most 64
	// KiB. Receivers can therefore see duplicates. The maximum is MaxResend. With zero, the client repeats
	// only unacknowledged messages.
	Resend time.Duration

	// Exclude returns true for addresses that the client must never use. It must not block.
	// Nil: none.
	Exclude func(address string) bool
	// OnEvent is called for every event, in order and one at a time. It may block, which delays no
	// heartbeats. It may call all methods of the client except Close, which waits for OnEvent.
	// The first call can come before New or Dial returns. Nil: none.
	OnEvent func(*Client, Event)
	// Dialer opens connections. It must return when its context ends, and allow concurrent calls.
	// If it returns a *net.TCPConn, or a connection with a NetConn method that does, the client
	// sets the TCP keepalive to fit the heartbeat. Nil: a net.Dialer.
	Dialer func(ctx context.Context, network, address string) (net.Conn, error)
	// TLS configures TLS. Without a ServerName, the server's certificate must be valid for the
	// host in its address. Without a ClientSessionCache, the client has its own, and resumes its TLS
	// session on any server of the installation. Nil: plain TCP.
	TLS *tls.Config
	// UDP makes the client send its heartbeats as UDP datagrams and close its TCP connection, which saves
	// memory on the server. It requires TLS, because the server first sends the key for the datagrams over
	// TLS. If the server or the network doesn't support UDP, the client stays on TCP. The client reopens the
	// TCP connection when it needs to publish or to watch. With this option, Dialer is also called with the
	// network "udp".
	//
	// A datagram has 48 bytes, and doesn't name the client's Place, so the Presence's clients.interval.overrides
	// don't apply. A Presence with clients.signedBeats.maxSkew under 30 s doesn't allow UDP.
	UDP bool
	// Logger gets the client's log messages. Nil: none.
	Logger *slog.Logger
	// Registerer gets the client's metrics. Clients can share one. Nil: none.
	Registerer prometheus.Registerer
	// Clock replaces the system's clock in tests. The timeouts of connections always use the
	// system's clock. Nil: the system's clock.
	Clock Clock
}
