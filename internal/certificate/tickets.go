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

// ticketKeyRotation is how long servers encrypt tickets with the same key. A ticket is valid for one to two
// days.
const ticketKeyRotation = 24 * time.Hour

// sessionTicketKeys let a client resume its TLS session on any server of the installation, because all of them have the
// same private key. Then neither side has to verify certificates. This helps when all clients of a failed server
// connect to the other servers at once.
//
// The keys for the tickets come from the private key and the date, so servers needn't exchange them. An attacker
// who has stolen the private key could make tickets, too. Two rules make such tickets useless:
//
//   - Only TLS 1.3 uses them. There, a recorded connection can't be decrypted with the key of its ticket.
//   - They never contain a client's certificate. Clients with certificates resume on the same server only.
type sessionTicketKeys struct {
	localTicketConfig tls.Config // encrypts tickets that aren't shared, with random keys that crypto/tls replaces daily

	mu                 sync.Mutex
	sharedTicketConfig tls.Config
	derivedFromCert    *tls.Certificate // the shared ticket keys are derived from this certificate and the day
	derivedForDay      int64
}

// currentSharedTicketConfig returns a tls.Config that only encrypts and decrypts shared tickets.
func (t *sessionTicketKeys) currentSharedTicketConfig(cert *tls.Certificate, now time.Time) *tls.Config {
	t.mu.Lock()
	defer t.mu.Unlock()
	day := now.Unix() / int64(ticketKeyRotation/time.Second)
	if t.derivedFromCert == cert && t.derivedForDay == day {
		return &t.sharedTicketConfig
	}
	secret, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	if err != nil {
		return &t.localTicketConfig // no shared ticket keys can be derived from this type of private key
	}
	// The first key encrypts. The others decrypt yesterday's tickets, and those of servers whose clocks are
	// already on the next day.
	var keys [][32]byte
	for _, d := range []int64{day, day - 1, day + 1} {
		key, err := hkdf.Key(sha256.New, secret, nil, "rollcall tickets "+strconv.FormatInt(d, 10), 32)
		if err != nil {
			return &t.localTicketConfig
		}
		keys = append(keys, [32]byte(key))
	}
	t.sharedTicketConfig.SetSessionTicketKeys(keys)
	t.derivedFromCert, t.derivedForDay = cert, day
	return &t.sharedTicketConfig
}

// enableResumption sets the session ticket callbacks in the TLS settings of one connection.
func (t *sessionTicketKeys) enableResumption(c *tls.Config, cert *tls.Certificate, now time.Time) {
	shared, resumedShared := t.currentSharedTicketConfig(cert, now), false
	c.WrapSession = func(s tls.ConnectionState, session *tls.SessionState) ([]byte, error) {
		if s.Version < tls.VersionTLS13 || len(s.PeerCertificates) > 0 {
			return t.localTicketConfig.EncryptTicket(s, session)
		}
		return shared.EncryptTicket(s, session)
	}
	c.UnwrapSession = func(ticket []byte, s tls.ConnectionState) (*tls.SessionState, error) {
		resumedShared = false // a client can send several tickets
		session, err := t.localTicketConfig.DecryptTicket(ticket, s)
		if session == nil && err == nil && s.Version >= tls.VersionTLS13 {
			session, err = shared.DecryptTicket(ticket, s)
			resumedShared = session != nil
		}
		return session, err
	}
	c.VerifyConnection = func(s tls.ConnectionState) error {
		if resumedShared && len(s.PeerCertificates) > 0 {
			return errors.New("a shared ticket contains a certificate")
		}
		return nil
	}
}
