// Package datagram converts between bytes and heartbeats by UDP, without allocating.
// It knows no sessions, no sockets and no clock.
//
// A client connects with MQTT 5 over TLS and the user property rollcall-udp = 1. If the
// server accepts datagrams, CONNACK has a user property of the same name. Its value has
// these fields, separated by spaces, and more may follow: the address for datagrams
// (host:port), the place and the arrival (decimal numbers), the session's key (32 bytes in
// base64url without padding), and the server's time in Unix milliseconds. They are valid
// until the session ends or another connection takes it over.
//
// A question and its answer have 48 bytes each. Numbers are big endian:
//
//	 0  version: 1
//	 1  kind: see the constants
//	 2  zero, 2 bytes
//	 4  place
//	 8  arrival
//	16  counter: from 1, and greater than in any earlier question. The answer repeats it
//	20  encrypted: time in ms, 8 bytes; interval in ms, 4 bytes
//	32  tag, 16 bytes
//
// A client sends the last time that the server told it, plus what has passed since on a
// monotonic clock. If that differs by more than 30 s from the server's, the heartbeat has
// no effect, and the answer Skewed has the right time. The interval 0 leaves the interval as
// it is, as does one out of bounds. The answer has the one that counts. Gone has neither.
// The server answers a question at most once: repeat it with the next counter.
//
// The encryption is ChaCha20-Poly1305 (RFC 8439) with the session's key. The first 20
// bytes are its additional data, and its nonce is four zeros, the kind, three zeros and
// the counter. So question and answer differ in their nonces, and no counter is used twice
// for one kind.
//
// The session's key is HChaCha20 of the server's own key and the 16 bytes place, arrival
// and four zeros. So the server opens a datagram with XChaCha20-Poly1305, its own key and
// those bytes before the nonce. It stores no other key.
package datagram

import (
	"crypto/cipher"
	"encoding/binary"
	"errors"

	"golang.org/x/crypto/chacha20"
	"golang.org/x/crypto/chacha20poly1305"
)

// Size is the length of every datagram, in bytes.
const Size = 48

// KeySize is the length of a key, in bytes.
const KeySize = chacha20poly1305.KeySize

const (
	version    = 1
	headerSize = 20
	sealedSize = 12
)

// Kind is the kind of a datagram.
type Kind uint8

const (
	// Beat and Leave are questions: a heartbeat, and a client that leaves on purpose.
	Beat Kind = 1 + iota
	Leave
	// OK answers a Beat or a Leave. Draining answers a Beat if the client must use another
	// server. Their Time is the server's.
	OK
	Draining
	// Gone is the answer if the session has ended. Its Time and Interval are zero, so that
	// repeated answers are identical.
	Gone
	// Skewed answers a question whose time was too far from the server's. It has no effect. Its
	// Time is the server's, with which the client can try again.
	Skewed
)

// Question reports whether datagrams of this kind come from clients.
func (k Kind) Question() bool { return k == Beat || k == Leave }

func (k Kind) known() bool { return k >= Beat && k <= Skewed }

// Session identifies a session of one server process.
type Session struct {
	Place   uint32
	Arrival uint64
}

// Message is the content of a datagram.
type Message struct {
	Kind    Kind
	Session Session
	Counter uint32
	// Time is the server's clock in milliseconds. A client counts from the last one that it was
	// told.
	Time uint64
	// Interval is the time until the next heartbeat in milliseconds; 0: as before. In an answer
	// it is the one that counts.
	Interval uint32
}

var (
	// ErrMalformed means that these bytes aren't a datagram of this version.
	ErrMalformed = errors.New("datagram: malformed")
	// ErrForged means that a datagram was encrypted with another key.
	ErrForged = errors.New("datagram: encrypted with another key")
)

// Server encrypts and decrypts for all sessions of a server process. Only Key is safe for
// concurrent use.
type Server struct {
	box
	key [KeySize]byte
}

// NewServer makes a Server. Its key must be random and secret.
func NewServer(key [KeySize]byte) (*Server, error) {
	aead, err := chacha20poly1305.NewX(key[:])
	if err != nil {
		return nil, err
	}
	return &Server{box{aead: aead}, key}, nil
}

// Key returns the key of a session, for its client.
func (s *Server) Key(of Session) (key [KeySize]byte) {
	var b box
	b.address(of)
	derived, err := chacha20.HChaCha20(s.key[:], b.nonce[:16])
	if err != nil {
		panic(err) // the lengths are constant
	}
	copy(key[:], derived)
	return key
}

// Open decrypts a question. It fails with ErrMalformed or ErrForged.
func (s *Server) Open(b []byte) (Message, error) {
	m, err := header(b)
	if err != nil || !m.Kind.Question() {
		return Message{}, ErrMalformed
	}
	s.address(m.Session)
	return s.open(m, b, s.nonce[:])
}

// Seal encrypts an answer into the first Size bytes of b.
func (s *Server) Seal(b []byte, m Message) {
	s.address(m.Session)
	s.seal(m, b, s.nonce[:])
}

// Client encrypts and decrypts for one session. It isn't safe for concurrent use.
type Client struct {
	box
	session Session
}

// NewClient makes a Client with the key from the server.
func NewClient(session Session, key [KeySize]byte) (*Client, error) {
	aead, err := chacha20poly1305.New(key[:])
	if err != nil {
		return nil, err
	}
	return &Client{box{aead: aead}, session}, nil
}

// Open decrypts an answer. It fails with ErrMalformed or ErrForged.
func (c *Client) Open(b []byte) (Message, error) {
	m, err := header(b)
	if err != nil || m.Kind.Question() || m.Session != c.session {
		return Message{}, ErrMalformed
	}
	return c.open(m, b, c.nonce[nonceAt:])
}

// Seal encrypts a question into the first Size bytes of b.
func (c *Client) Seal(b []byte, m Message) {
	m.Session = c.session
	c.seal(m, b, c.nonce[nonceAt:])
}

// nonceAt is where the nonce for a session's key begins in the longer one for the server's key.
// Both end with the same 12 bytes.
const nonceAt = chacha20poly1305.NonceSizeX - chacha20poly1305.NonceSize

// box has the memory for encrypting and decrypting. If it was a local variable, every call
// would allocate it.
type box struct {
	aead  cipher.AEAD
	nonce [chacha20poly1305.NonceSizeX]byte
	plain [sealedSize]byte
}

// address sets the part of the nonce that depends on the session.
func (b *box) address(s Session) {
	binary.BigEndian.PutUint32(b.nonce[0:], s.Place)
	binary.BigEndian.PutUint64(b.nonce[4:], s.Arrival)
}

// number sets the part of the nonce that depends on the message.
func (b *box) number(m Message) {
	b.nonce[16] = byte(m.Kind)
	binary.BigEndian.PutUint32(b.nonce[20:], m.Counter)
}

// Peek reads the unencrypted part of a question, which anybody can forge. It returns false if b
// isn't a question.
func Peek(b []byte) (of Session, counter uint32, ok bool) {
	m, err := header(b)
	return m.Session, m.Counter, err == nil && m.Kind.Question()
}

func header(b []byte) (Message, error) {
	if len(b) != Size || b[0] != version || b[2] != 0 || b[3] != 0 || !Kind(b[1]).known() {
		return Message{}, ErrMalformed
	}
	return Message{
		Kind: Kind(b[1]), Counter: binary.BigEndian.Uint32(b[16:]),
		Session: Session{Place: binary.BigEndian.Uint32(b[4:]), Arrival: binary.BigEndian.Uint64(b[8:])},
	}, nil
}

func (b *box) open(m Message, d, nonce []byte) (Message, error) {
	b.number(m)
	if _, err := b.aead.Open(b.plain[:0], nonce, d[headerSize:], d[:headerSize]); err != nil {
		return Message{}, ErrForged
	}
	m.Time, m.Interval = binary.BigEndian.Uint64(b.plain[0:]), binary.BigEndian.Uint32(b.plain[8:])
	return m, nil
}

func (b *box) seal(m Message, d, nonce []byte) {
	d = d[:Size]
	d[0], d[1], d[2], d[3] = version, byte(m.Kind), 0, 0
	binary.BigEndian.PutUint32(d[4:], m.Session.Place)
	binary.BigEndian.PutUint64(d[8:], m.Session.Arrival)
	binary.BigEndian.PutUint32(d[16:], m.Counter)
	binary.BigEndian.PutUint64(b.plain[0:], m.Time)
	binary.BigEndian.PutUint32(b.plain[8:], m.Interval)
	b.number(m)
	b.aead.Seal(d[headerSize:headerSize], nonce, b.plain[:], d[:headerSize])
}
