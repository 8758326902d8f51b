package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/rollcall-dev/rollcall/client/adaptive"
)

// Client is a connection to Rollcall that moves between servers. It is safe for concurrent use.
type Client struct {
	cfg             Config // with defaults applied
	eventDispatcher eventDispatcher
	metrics         clientMetrics
	tcpHoldCount    atomic.Int64 // number of callers that need the TCP connection to stay open in UDP mode
	loopInbox       chan loopMessage
	watchRegistry   watchRegistry
	resendBuffer    resendBuffer

	ctx      context.Context // ends when Close is called
	cancel   context.CancelFunc
	wg       sync.WaitGroup // tracks all goroutines of the client
	loopDone chan struct{}

	mu             sync.Mutex
	currentSession *session      // nil while the client isn't connected
	lastConnectErr error         // only used while currentSession is nil
	stateChanged   chan struct{} // closed and replaced whenever the client connects, disconnects or fails to connect
	closeErr       error         // the error that Close will return
	// finalHeartbeatState is the last state of the adaptive heartbeat strategy, saved when the eventLoop
	// ends.
	finalHeartbeatState adaptive.State
	// attributes are sent to every new server. attributesVersion starts at 1 and grows with each change.
	attributes        map[string]string
	attributesVersion uint64
	place             Place
}

// New returns a client that connects in the background. Its error lists everything that is wrong in
// the Config.
func New(cfg Config) (*Client, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("client config: %w", err)
	}
	m, err := newMetrics(cfg.Registerer)
	if err != nil {
		return nil, fmt.Errorf("client config: Registerer: %w", err)
	}
	c := &Client{cfg: cfg, metrics: m, loopInbox: make(chan loopMessage), watchRegistry: newWatchRegistry(), loopDone: make(chan struct{}), stateChanged: make(chan struct{}), attributes: cfg.Attributes, attributesVersion: 1, place: cfg.Place}
	c.resendBuffer.retention = cfg.Resend
	if cfg.OnEvent != nil {
		c.eventDispatcher.handler = func(e Event) { cfg.OnEvent(c, e) }
	}
	c.eventDispatcher.wg = &c.wg
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.wg.Go(c.runLoop)
	return c, nil
}

// Dial returns a client that is connected. It returns an error when ctx ends, or when every server
// would refuse the client, for example with ErrCredentials. After Dial has returned, ctx has no
// effect on the client.
func Dial(ctx context.Context, cfg Config) (*Client, error) {
	c, err := New(cfg)
	if err != nil {
		return nil, err
	}
	for {
		s, changed, lastErr := c.connState()
		var refusal *Refusal
		if s != nil {
			return c, nil
		}
		if errors.As(lastErr, &refusal) && refusal.appliesToAllServers() {
			return nil, errors.Join(lastErr, c.Close())
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("no server has accepted the client: %w", errors.Join(ctx.Err(), lastErr, c.Close()))
		}
	}
}

// Server returns the address and the name of the server that the client is connected to. Both are
// empty while it isn't connected, or searches for another server because this one is late. The name is
// also empty if the server didn't send one.
func (c *Client) Server() (address, server string) {
	s, _, _ := c.connState()
	if s == nil || s.isLate.Load() {
		return "", ""
	}
	return s.address, s.serverName
}

// Close takes the client offline at once. It returns when all goroutines of the client have ended,
// including OnEvent. If it returns an error, the client couldn't inform a server, and goes offline
// only when its heartbeats are overdue. Further calls do nothing.
func (c *Client) Close() error {
	c.cancel()
	c.wg.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	err := c.closeErr
	c.closeErr = nil
	if err != nil {
		return fmt.Errorf("leave: %w", err)
	}
	return nil
}

func (c *Client) connState() (current *session, changed <-chan struct{}, lastErr error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.currentSession, c.stateChanged, c.lastConnectErr
}

func (c *Client) setCloseErr(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closeErr = err
}

func (c *Client) setConnState(s *session, lastErr error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.currentSession, c.lastConnectErr = s, lastErr
	close(c.stateChanged)
	c.stateChanged = make(chan struct{})
}
