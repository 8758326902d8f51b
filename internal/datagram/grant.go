package datagram

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Grant is the address, session ID and key that a server gives a client for UDP heartbeats.
type Grant struct {
	// ServerAddress is where the session's server receives datagrams, as host:port.
	ServerAddress string
	Session       SessionID
	// Key is the key of the session. Keep it secret.
	Key [KeySize]byte
	// ServerTimeMillis is the server's clock.
	ServerTimeMillis uint64
}

// Format returns the text that ParseGrant reads: address, slot, arrival, key (base64url) and time, separated
// by spaces.
func (g Grant) Format() string {
	return fmt.Sprintf("%s %d %d %s %d", g.ServerAddress, g.Session.TableSlot, g.Session.ConnectSeq, base64.RawURLEncoding.EncodeToString(g.Key[:]), g.ServerTimeMillis)
}

// ParseGrant reads a Grant. It doesn't check the address, and ignores further fields of newer
// servers. Its errors don't contain the key.
func ParseGrant(s string) (Grant, error) {
	f := strings.Fields(s)
	if len(f) < 5 {
		return Grant{}, fmt.Errorf("datagram: a grant of %d fields, where 5 are needed", len(f))
	}
	place, err1 := strconv.ParseUint(f[1], 10, 32)
	arrival, err2 := strconv.ParseUint(f[2], 10, 64)
	time, err3 := strconv.ParseUint(f[4], 10, 64)
	if errors.Join(err1, err2, err3) != nil {
		return Grant{}, errors.New("datagram: a grant's place, arrival or time is not a number")
	}
	g := Grant{ServerAddress: f[0], Session: SessionID{uint32(place), arrival}, ServerTimeMillis: time}
	key, err := base64.RawURLEncoding.Strict().DecodeString(f[3])
	if err != nil || len(key) != KeySize {
		return Grant{}, fmt.Errorf("datagram: a grant's key is not %d bytes in base64url", KeySize)
	}
	copy(g.Key[:], key)
	return g, nil
}
