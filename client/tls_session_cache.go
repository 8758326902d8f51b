package client

import (
	"crypto/tls"
	"sync/atomic"
)

// singleSessionCache is a tls.ClientSessionCache that holds only the client's last TLS session. It ignores
// the server name, because all servers of an installation can resume the session.
type singleSessionCache struct {
	atomic.Pointer[tls.ClientSessionState]
}

// Get implements tls.ClientSessionCache.
func (c *singleSessionCache) Get(string) (*tls.ClientSessionState, bool) {
	s := c.Load()
	return s, s != nil
}

// Put implements tls.ClientSessionCache.
func (c *singleSessionCache) Put(_ string, s *tls.ClientSessionState) { c.Store(s) }
