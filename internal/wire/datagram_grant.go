package wire

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// DatagramGrant is the address, session ID and key that a server gives a client for UDP heartbeats.
type DatagramGrant struct {
	// ServerAddress is where the session's server receives datagrams, as host:port.
	ServerAddress string
	Session       DatagramSession
	// Key is the key of the session. Keep it secret.
	Key [DatagramKeySize]byte
	// ServerTimeMillis is the server's clock.
	ServerTimeMillis uint64
}

// Format returns the text that ParseDatagramGrant reads: address, slot, arrival, key (base64url) and time, separated
// by spaces.
func (g DatagramGrant) Format() string {
	return fmt.Sprintf("%s %d %d %s %d", g.ServerAddress, g.Session.TableSlot, g.Session.ConnectSeq, base64.RawURLEncoding.EncodeToString(g.Key[:]), g.ServerTimeMillis)
}

// ParseDatagramGrant reads a DatagramGrant. It doesn't check the address, and ignores further fields of newer
// servers. Its errors don't contain the key.
func ParseDatagramGrant(s string) (DatagramGrant, error) {
	f := strings.Fields(s)
	if len(f) < 5 {
		return DatagramGrant{}, fmt.Errorf("datagram: a grant of %d fields, where 5 are needed", len(f))
	}
	place, err1 := strconv.ParseUint(f[1], 10, 32)
	arrival, err2 := strconv.ParseUint(f[2], 10, 64)
	time, err3 := strconv.ParseUint(f[4], 10, 64)
	if errors.Join(err1, err2, err3) != nil {
		return DatagramGrant{}, errors.New("datagram: a grant's place, arrival or time is not a number")
	}
	g := DatagramGrant{ServerAddress: f[0], Session: DatagramSession{uint32(place), arrival}, ServerTimeMillis: time}
	key, err := base64.RawURLEncoding.Strict().DecodeString(f[3])
	if err != nil || len(key) != DatagramKeySize {
		return DatagramGrant{}, fmt.Errorf("datagram: a grant's key is not %d bytes in base64url", DatagramKeySize)
	}
	copy(g.Key[:], key)
	return g, nil
}
