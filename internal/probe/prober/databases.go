package prober

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"

	"github.com/rollcall-dev/rollcall/internal/probe"
)

// user is the name that probes of databases log in with.
const user = "rollcall"

// PostgreSQL begins a login. The server then starts a backend, which reads pg_hba.conf and the
// catalogue, and asks for a password. The user doesn't have to exist. PostgreSQL logs nothing if a
// client leaves at this point.
func PostgreSQL(secure *tls.Config) *TCP {
	return &TCP{
		Send:   []byte("\x00\x00\x00\x17\x00\x03\x00\x00user\x00" + user + "\x00\x00"),
		Expect: []byte("R\x00\x00\x00"),                                       // AuthenticationRequest
		TLS:    secure, AskForTLS: []byte("\x00\x00\x00\x08\x04\xd2\x16\x2f"), // SSLRequest
		Refused: refusedByPostgreSQL,
	}
}

// refusedByPostgreSQL quotes the message in an ErrorResponse. Its fields begin with a letter for their
// type, and end with a zero.
func refusedByPostgreSQL(answer []byte) error {
	for field := range bytes.SplitSeq(answer, []byte{0}) {
		message, ok := bytes.CutPrefix(field, []byte("M"))
		switch {
		case !ok:
		case bytes.Contains(message, []byte("pg_hba.conf")):
			return unexpected(message, ": allow this login in pg_hba.conf, or set servers.probe.tcp.tls if the server requires TLS")
		default:
			return unexpected(message, "")
		}
	}
	return unexpected(answer, ": check servers.port and servers.probe.tcp.preset")
}

// Redis says goodbye, which clients may do without a password. Valkey has the same protocol.
func Redis(secure *tls.Config) *TCP {
	return &TCP{
		Send: []byte("QUIT\r\n"), Expect: []byte("+OK"), TLS: secure,
		Refused: func(answer []byte) error { return unexpected(answer, "") },
	}
}

// MySQL logs in to MySQL or MariaDB as a user without a password, and says goodbye. These servers count
// connections that end before a login, and block the client's address after 100 of them
// (max_connect_errors).
type MySQL struct{ TLS *tls.Config }

// Multiplexes returns false: an open connection occupies a thread of the server.
func (m *MySQL) Multiplexes() bool { return false }

// Open sends nothing, because the server speaks first.
func (m *MySQL) Open(_ context.Context, conn net.Conn) (Asker, error) {
	return func(ctx context.Context) error {
		s := mysqlSession{conn: conn}
		err := s.login(ctx, m.TLS)
		return unanswered(s.conn, err)
	}, nil
}

// mysqlSession reads and writes packets of MySQL's protocol. Each has its length and a number, which
// both sides count up during a login.
type mysqlSession struct {
	conn net.Conn
	next byte // number of the next packet
}

const (
	// longestPacket is more than a server sends during a login.
	longestPacket = 4096

	// The first byte of a packet from the server.
	mysqlOK     = 0x00
	mysqlMore   = 0x01 // AuthMoreData: the result follows
	mysqlSwitch = 0xfe // AuthSwitchRequest: the user has another kind of password
	mysqlError  = 0xff

	// Capabilities of clients and servers.
	mysqlTLS          = 1 << 11
	mysqlCapabilities = 1<<0 | 1<<9 | 1<<15 | 1<<19 // long passwords, protocol 4.1, secure authentication, plugins

	utf8mb4 = 45
)

func (s *mysqlSession) login(ctx context.Context, secure *tls.Config) error {
	greeting, err := s.read()
	if err != nil {
		return err
	}
	capabilities, plugin, err := parseGreeting(greeting)
	if err != nil {
		return err
	}
	response := binary.LittleEndian.AppendUint32(nil, mysqlCapabilities)
	response = binary.LittleEndian.AppendUint32(response, 1<<24) // the longest packet that the client accepts
	response = append(response, utf8mb4)
	response = append(response, make([]byte, 23)...) // reserved
	if secure != nil {
		if capabilities&mysqlTLS == 0 {
			return errNoTLS
		}
		binary.LittleEndian.PutUint32(response, mysqlCapabilities|mysqlTLS)
		if err := s.write(response); err != nil {
			return err
		}
		conn, err := overTLS(ctx, s.conn, secure)
		if err != nil {
			return err
		}
		s.conn = conn
	}
	response = append(response, user+"\x00\x00"...) // with an empty password
	response = append(append(response, plugin...), 0)
	if err := s.write(response); err != nil {
		return err
	}
	for {
		answer, err := s.read()
		if err != nil {
			return err
		}
		switch answer[0] {
		case mysqlOK:
			s.next = 0
			_ = s.write([]byte{1}) // COM_QUIT. The server has answered, so an error no longer matters
			hangUp(s.conn)
			return nil
		case mysqlMore:
		case mysqlSwitch:
			if err := s.write(nil); err != nil { // an empty password again
				return err
			}
		case mysqlError:
			return refusedByMySQL(answer)
		default:
			return errNotMySQL
		}
	}
}

var (
	errNotMySQL = errors.New("it isn't a packet of MySQL")
	errNoTLS    = &probe.Unaskable{Answered: true, Why: "it doesn't support TLS: remove tls from servers.probe.tcp"}
)

// parseGreeting returns the capabilities of a server, and the plugin that checks passwords by default.
func parseGreeting(greeting []byte) (capabilities uint16, plugin []byte, err error) {
	if greeting[0] == mysqlError {
		return 0, nil, refusedByMySQL(greeting)
	}
	// The version is text. A thread's number, 8 random bytes and a zero come between it and the
	// capabilities.
	_, rest, ok := bytes.Cut(greeting, []byte{0})
	if greeting[0] != 10 || !ok || len(rest) < 15 {
		return 0, nil, errNotMySQL
	}
	plugin = bytes.TrimSuffix(greeting, []byte{0})
	return binary.LittleEndian.Uint16(rest[13:]), plugin[bytes.LastIndexByte(plugin, 0)+1:], nil
}

// refusedByMySQL quotes an error of the server, and says what to do about it.
func refusedByMySQL(packet []byte) error {
	if len(packet) < 3 {
		return errNotMySQL
	}
	var advice string
	switch binary.LittleEndian.Uint16(packet[1:]) {
	case 1045, 1130, 1698: // access denied
		advice = ": create the user " + user + " without a password and without rights"
	case 1129: // blocked after too many failed logins
		advice = ": unblock the address with FLUSH HOSTS"
	case 3159: // require_secure_transport
		advice = ": set servers.probe.tcp.tls"
	}
	message := packet[3:]
	if len(message) > 6 && message[0] == '#' {
		message = message[6:] // a code for programs
	}
	return unexpected(message, advice)
}

// read returns the next packet. It isn't empty.
func (s *mysqlSession) read() ([]byte, error) {
	var header [4]byte
	if _, err := io.ReadFull(s.conn, header[:]); err != nil {
		return nil, err
	}
	s.next = header[3] + 1
	length := binary.LittleEndian.Uint32(header[:]) & (1<<24 - 1)
	if length == 0 || length > longestPacket {
		return nil, errNotMySQL
	}
	packet := make([]byte, length)
	_, err := io.ReadFull(s.conn, packet)
	return packet, err
}

func (s *mysqlSession) write(packet []byte) error {
	header := binary.LittleEndian.AppendUint32(nil, uint32(len(packet))|uint32(s.next)<<24)
	s.next++
	_, err := s.conn.Write(append(header, packet...))
	return err
}
