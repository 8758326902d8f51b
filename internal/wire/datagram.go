package wire

import (
	"crypto/cipher"
	"encoding/binary"
	"errors"

	"golang.org/x/crypto/chacha20"
	"golang.org/x/crypto/chacha20poly1305"
)

// This file encodes, encrypts and decodes UDP heartbeats, without allocating.
// It does no I/O, and has no session table and no clock.
//
// A client connects with MQTT 5 over TLS and the user property rollcall-udp = 1. If the
// server accepts datagrams, CONNACK has a user property of the same name. Its value has
// these fields, separated by spaces, and more may follow: the address for datagrams
// (host:port), the slot and the arrival (decimal numbers), the session's key (32 bytes in
// base64url without padding), and the server's time in Unix milliseconds. They are valid
// until the session ends or another connection takes it over.
//
// A request and its response have 48 bytes each. Numbers are big endian:
//
//	 0  version: 1
//	 1  kind: see the constants
//	 2  zero, 2 bytes
//	 4  slot
//	 8  arrival
//	16  counter: from 1, and greater than in any earlier request. The response repeats it
//	20  encrypted: time in ms, 8 bytes; interval in ms, 4 bytes
//	32  tag, 16 bytes
//
// A client sends the last time that it received from the server, plus the time that has
// passed since on a monotonic clock. If that differs by more than 30 s from the server's
// time, the heartbeat has no effect, and a DatagramClockSkew response has the right time. An
// interval of 0, or one out of bounds, leaves the interval unchanged. The response has the
// interval that is in effect. A DatagramSessionGone response has neither time nor interval.
// The server answers a request at most once, so a retry must use the next counter.
//
// The encryption is ChaCha20-Poly1305 (RFC 8439) with the session's key. The first 20
// bytes are its additional data, and its nonce is four zeros, the kind, three zeros and
// the counter. So request and response differ in their nonces, and no counter is used twice
// for one kind.
//
// The session's key is HChaCha20 of the server's own key and 16 bytes: slot, arrival and
// four zeros. So the server opens a datagram with XChaCha20-Poly1305, its own key and
// those bytes before the nonce. It stores no other key.

// DatagramSize is the length of every datagram, in bytes.
const DatagramSize = 48

// DatagramKeySize is the length of a key, in bytes.
const DatagramKeySize = chacha20poly1305.KeySize

const (
	datagramVersion      = 1
	datagramHeaderSize   = 20
	encryptedPayloadSize = 12
)

// DatagramKind is the message type of a datagram.
type DatagramKind uint8

const (
	// DatagramHeartbeat and DatagramLeave are requests. A client sends DatagramLeave when it leaves on purpose.
	DatagramHeartbeat DatagramKind = 1 + iota
	DatagramLeave
	// DatagramOK is the normal response to a heartbeat or a leave request. DatagramDraining answers a heartbeat if
	// the client must use another server. Both carry the server's time.
	DatagramOK
	DatagramDraining
	// DatagramSessionGone is the response if the session has ended. Its time and interval are zero, so that
	// repeated responses are identical.
	DatagramSessionGone
	// DatagramClockSkew answers a request whose time was too far from the server's. The request had no effect.
	// The response carries the server's time, with which the client can try again.
	DatagramClockSkew
)

// IsRequest reports whether datagrams of this kind come from clients.
func (k DatagramKind) IsRequest() bool { return k == DatagramHeartbeat || k == DatagramLeave }

func (k DatagramKind) isKnown() bool { return k >= DatagramHeartbeat && k <= DatagramClockSkew }

// DatagramSession identifies a session within one server process. It consists of the session's index in the session
// table and a sequence number (the arrival number) that increases each time the client connects.
type DatagramSession struct {
	TableSlot  uint32
	ConnectSeq uint64
}

// Datagram is the content of a datagram.
type Datagram struct {
	Kind           DatagramKind
	Session        DatagramSession
	RequestCounter uint32
	// ServerTimeMillis is the server's clock. A client extrapolates it from the last value that it received.
	ServerTimeMillis uint64
	// HeartbeatIntervalMillis is the time until the next heartbeat. In a request, 0 leaves the interval
	// unchanged. A response carries the interval that is in effect.
	HeartbeatIntervalMillis uint32
}

var (
	// ErrMalformedDatagram means that these bytes aren't a datagram of this version.
	ErrMalformedDatagram = errors.New("datagram: malformed")
	// ErrForgedDatagram means that a datagram was encrypted with another key.
	ErrForgedDatagram = errors.New("datagram: encrypted with another key")
)

// ServerCipher encrypts and decrypts datagrams for all sessions of a server process. Only SessionKey is safe
// for concurrent use.
type ServerCipher struct {
	cipherState
	masterKey [DatagramKeySize]byte
}

// NewServerCipher returns a ServerCipher. The key must be random and secret.
func NewServerCipher(key [DatagramKeySize]byte) (*ServerCipher, error) {
	aead, err := chacha20poly1305.NewX(key[:])
	if err != nil {
		return nil, err
	}
	return &ServerCipher{cipherState{aead: aead}, key}, nil
}

// SessionKey derives the key that a session's client uses.
func (s *ServerCipher) SessionKey(id DatagramSession) (key [DatagramKeySize]byte) {
	var b cipherState
	b.setNonceFromSession(id)
	derived, err := chacha20.HChaCha20(s.masterKey[:], b.nonce[:16])
	if err != nil {
		panic(err) // unreachable: only a wrong key or nonce length fails, and both are constant
	}
	copy(key[:], derived)
	return key
}

// Open decrypts a request. It fails with ErrMalformedDatagram or ErrForgedDatagram.
func (s *ServerCipher) Open(b []byte) (Datagram, error) {
	m, err := parseDatagramHeader(b)
	if err != nil || !m.Kind.IsRequest() {
		return Datagram{}, ErrMalformedDatagram
	}
	s.setNonceFromSession(m.Session)
	return s.open(m, b, s.nonce[:])
}

// Seal encrypts a response into the first DatagramSize bytes of b.
func (s *ServerCipher) Seal(b []byte, m Datagram) {
	s.setNonceFromSession(m.Session)
	s.seal(m, b, s.nonce[:])
}

// ClientCipher encrypts and decrypts for one session. It isn't safe for concurrent use.
type ClientCipher struct {
	cipherState
	session DatagramSession
}

// NewClientCipher returns a ClientCipher for the session key that the server has granted.
func NewClientCipher(session DatagramSession, key [DatagramKeySize]byte) (*ClientCipher, error) {
	aead, err := chacha20poly1305.New(key[:])
	if err != nil {
		return nil, err
	}
	return &ClientCipher{cipherState{aead: aead}, session}, nil
}

// Open decrypts a response. It fails with ErrMalformedDatagram or ErrForgedDatagram.
func (c *ClientCipher) Open(b []byte) (Datagram, error) {
	m, err := parseDatagramHeader(b)
	if err != nil || m.Kind.IsRequest() || m.Session != c.session {
		return Datagram{}, ErrMalformedDatagram
	}
	return c.open(m, b, c.nonce[clientNonceOffset:])
}

// Seal encrypts a request into the first DatagramSize bytes of b.
func (c *ClientCipher) Seal(b []byte, m Datagram) {
	m.Session = c.session
	c.seal(m, b, c.nonce[clientNonceOffset:])
}

// clientNonceOffset is the position of the client's 12-byte nonce within the server's 24-byte nonce, which
// ends with the same 12 bytes.
const clientNonceOffset = chacha20poly1305.NonceSizeX - chacha20poly1305.NonceSize

// cipherState holds the cipher and its scratch buffers. As local variables, the buffers would be allocated in
// every call.
type cipherState struct {
	aead      cipher.AEAD
	nonce     [chacha20poly1305.NonceSizeX]byte
	plaintext [encryptedPayloadSize]byte
}

// setNonceFromSession sets the part of the nonce that depends on the session.
func (b *cipherState) setNonceFromSession(s DatagramSession) {
	binary.BigEndian.PutUint32(b.nonce[0:], s.TableSlot)
	binary.BigEndian.PutUint64(b.nonce[4:], s.ConnectSeq)
}

// setNonceFromMessage sets the part of the nonce that depends on the message.
func (b *cipherState) setNonceFromMessage(m Datagram) {
	b.nonce[16] = byte(m.Kind)
	binary.BigEndian.PutUint32(b.nonce[20:], m.RequestCounter)
}

// PeekDatagramHeader reads the unencrypted header of a request, which isn't authenticated. ok is false if b isn't a
// request.
func PeekDatagramHeader(b []byte) (id DatagramSession, counter uint32, ok bool) {
	m, err := parseDatagramHeader(b)
	return m.Session, m.RequestCounter, err == nil && m.Kind.IsRequest()
}

func parseDatagramHeader(b []byte) (Datagram, error) {
	if len(b) != DatagramSize || b[0] != datagramVersion || b[2] != 0 || b[3] != 0 || !DatagramKind(b[1]).isKnown() {
		return Datagram{}, ErrMalformedDatagram
	}
	return Datagram{
		Kind: DatagramKind(b[1]), RequestCounter: binary.BigEndian.Uint32(b[16:]),
		Session: DatagramSession{TableSlot: binary.BigEndian.Uint32(b[4:]), ConnectSeq: binary.BigEndian.Uint64(b[8:])},
	}, nil
}

func (b *cipherState) open(m Datagram, d, nonce []byte) (Datagram, error) {
	b.setNonceFromMessage(m)
	if _, err := b.aead.Open(b.plaintext[:0], nonce, d[datagramHeaderSize:], d[:datagramHeaderSize]); err != nil {
		return Datagram{}, ErrForgedDatagram
	}
	m.ServerTimeMillis, m.HeartbeatIntervalMillis = binary.BigEndian.Uint64(b.plaintext[0:]), binary.BigEndian.Uint32(b.plaintext[8:])
	return m, nil
}

func (b *cipherState) seal(m Datagram, d, nonce []byte) {
	d = d[:DatagramSize]
	d[0], d[1], d[2], d[3] = datagramVersion, byte(m.Kind), 0, 0
	binary.BigEndian.PutUint32(d[4:], m.Session.TableSlot)
	binary.BigEndian.PutUint64(d[8:], m.Session.ConnectSeq)
	binary.BigEndian.PutUint32(d[16:], m.RequestCounter)
	binary.BigEndian.PutUint64(b.plaintext[0:], m.ServerTimeMillis)
	binary.BigEndian.PutUint32(b.plaintext[8:], m.HeartbeatIntervalMillis)
	b.setNonceFromMessage(m)
	b.aead.Seal(d[datagramHeaderSize:datagramHeaderSize], nonce, b.plaintext[:], d[:datagramHeaderSize])
}
