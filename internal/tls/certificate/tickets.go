package certificate

import (
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"strconv"
	"sync"
	"time"
)

// ticketDay is how long servers encrypt tickets with the same key. A ticket is good for one to two days.
const ticketDay = 24 * time.Hour

// tickets let a client resume its TLS session on any server of the installation, because all of them have the
// same private key. Then neither side has to verify certificates. This helps when all clients of a failed server
// connect to the other servers at once.
//
// The keys for the tickets come from the private key and the date, so servers needn't exchange them. An attacker
// who has stolen the private key could make tickets, too. Two rules make such tickets useless:
//
//   - Only TLS 1.3 uses them. There, a recorded connection can't be decrypted with the key of its ticket.
//   - They never contain a client's certificate. Clients with certificates resume on the same server only.
type tickets struct {
	local tls.Config // its keys are random, and crypto/tls replaces them daily

	mu     sync.Mutex
	shared tls.Config
	of     *tls.Certificate // the keys of shared are for this certificate and day
	day    int64
}

// keys returns a tls.Config that only encrypts and decrypts shared tickets.
func (t *tickets) keys(own *tls.Certificate, now time.Time) *tls.Config {
	t.mu.Lock()
	defer t.mu.Unlock()
	day := now.Unix() / int64(ticketDay/time.Second)
	if t.of == own && t.day == day {
		return &t.shared
	}
	secret, err := x509.MarshalPKCS8PrivateKey(own.PrivateKey)
	if err != nil {
		return &t.local // a key of this kind can't be shared
	}
	// The first key encrypts. The others decrypt yesterday's tickets, and those of servers whose clocks are
	// already on the next day.
	var all [][32]byte
	for _, d := range []int64{day, day - 1, day + 1} {
		key, err := hkdf.Key(sha256.New, secret, nil, "rollcall tickets "+strconv.FormatInt(d, 10), 32)
		if err != nil {
			return &t.local
		}
		all = append(all, [32]byte(key))
	}
	t.shared.SetSessionTicketKeys(all)
	t.of, t.day = own, day
	return &t.shared
}

// issue adds the tickets to the settings of one connection.
func (t *tickets) issue(c *tls.Config, own *tls.Certificate, now time.Time) {
	shared, resumed := t.keys(own, now), false
	c.WrapSession = func(s tls.ConnectionState, session *tls.SessionState) ([]byte, error) {
		if s.Version < tls.VersionTLS13 || len(s.PeerCertificates) > 0 {
			return t.local.EncryptTicket(s, session)
		}
		return shared.EncryptTicket(s, session)
	}
	c.UnwrapSession = func(ticket []byte, s tls.ConnectionState) (*tls.SessionState, error) {
		resumed = false // a client can send several tickets
		session, err := t.local.DecryptTicket(ticket, s)
		if session == nil && err == nil && s.Version >= tls.VersionTLS13 {
			session, err = shared.DecryptTicket(ticket, s)
			resumed = session != nil
		}
		return session, err
	}
	c.VerifyConnection = func(s tls.ConnectionState) error {
		if resumed && len(s.PeerCertificates) > 0 {
			return errors.New("a shared ticket contains a certificate")
		}
		return nil
	}
}
