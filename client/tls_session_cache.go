package client

import (
	"crypto/tls"
	"sync/atomic"
)

// lastTLSSessionCache is a tls.ClientSessionCache that holds only the client's last TLS session. It ignores
// the server name, because all servers of an installation can resume the session.
type lastTLSSessionCache struct {
	atomic.Pointer[tls.ClientSessionState]
}

// Get implements tls.ClientSessionCache.
func (c *lastTLSSessionCache) Get(string) (*tls.ClientSessionState, bool) {
	s := c.Load()
	return s, s != nil
}

// Put implements tls.ClientSessionCache.
func (c *lastTLSSessionCache) Put(_ string, s *tls.ClientSessionState) { c.Store(s) }
