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

// databaseUser is the user name with which the database probes log in.
const databaseUser = "rollcall"

// NewPostgreSQLProbe returns a probe that begins a login. The server then starts a backend, which reads
// pg_hba.conf and the catalogue, and asks for a password. The user doesn't have to exist. PostgreSQL logs
// nothing if a client disconnects at this point.
func NewPostgreSQLProbe(tlsConfig *tls.Config) *TCPProbe {
	return &TCPProbe{
		Send:   []byte("\x00\x00\x00\x17\x00\x03\x00\x00user\x00" + databaseUser + "\x00\x00"),
		Expect: []byte("R\x00\x00\x00"),                                                // the start of PostgreSQL's AuthenticationRequest message
		TLS:    tlsConfig, StartTLSRequest: []byte("\x00\x00\x00\x08\x04\xd2\x16\x2f"), // PostgreSQL's SSLRequest message
		ExplainUnexpectedAnswer: errorFromPostgreSQLResponse,
	}
}

// errorFromPostgreSQLResponse returns an error that quotes the message in an ErrorResponse. Each field of the
// response begins with a letter for its type, and ends with a zero byte.
func errorFromPostgreSQLResponse(answer []byte) error {
	for field := range bytes.SplitSeq(answer, []byte{0}) {
		message, ok := bytes.CutPrefix(field, []byte("M"))
		switch {
		case !ok:
		case bytes.Contains(message, []byte("pg_hba.conf")):
			return unexpectedAnswerError(message, ": allow this login in pg_hba.conf, or set servers.probe.tcp.tls if the server requires TLS")
		default:
			return unexpectedAnswerError(message, "")
		}
	}
	return unexpectedAnswerError(answer, ": check servers.port and servers.probe.tcp.preset")
}

// NewRedisProbe returns a probe that sends QUIT, which needs no password. Valkey has the same protocol.
func NewRedisProbe(tlsConfig *tls.Config) *TCPProbe {
	return &TCPProbe{
		Send: []byte("QUIT\r\n"), Expect: []byte("+OK"), TLS: tlsConfig,
		ExplainUnexpectedAnswer: func(answer []byte) error { return unexpectedAnswerError(answer, "") },
	}
}

// MySQLProbe logs in to MySQL or MariaDB as a user without a password, and then quits. It completes the login
// because these servers block a client's address after 100 connections that end earlier (max_connect_errors).
type MySQLProbe struct{ TLS *tls.Config }

// Multiplexes returns false: an open connection occupies a thread of the server.
func (m *MySQLProbe) Multiplexes() bool { return false }

// Open sends nothing, because the server speaks first.
func (m *MySQLProbe) Open(_ context.Context, conn net.Conn) (ProbeFunc, error) {
	return func(ctx context.Context) error {
		s := mysqlSession{conn: conn}
		err := s.login(ctx, m.TLS)
		return classifyConnError(s.conn, err)
	}, nil
}

// mysqlSession reads and writes packets of MySQL's protocol. Each packet has a length and a sequence ID,
// which both sides increment during a login.
type mysqlSession struct {
	conn       net.Conn
	sequenceID byte // sequence ID of the next packet
}

const (
	// mysqlMaxPacketBytes is the size of the largest packet that the probe reads. Real login packets are much
	// smaller.
	mysqlMaxPacketBytes = 4096

	// The first byte of a packet from the server.
	mysqlOK           = 0x00
	mysqlAuthMoreData = 0x01 // more authentication data; the result of the login comes in the next packet
	mysqlAuthSwitch   = 0xfe // the server asks to switch to another authentication plugin
	mysqlError        = 0xff

	// Capability flags that the client and the server exchange in the MySQL handshake.
	mysqlCapabilityTLS = 1 << 11
	mysqlCapabilities  = 1<<0 | 1<<9 | 1<<15 | 1<<19 // long passwords, protocol 4.1, secure authentication, plugins

	mysqlCharsetUTF8MB4 = 45
)

func (s *mysqlSession) login(ctx context.Context, tlsConfig *tls.Config) error {
	greeting, err := s.readPacket()
	if err != nil {
		return err
	}
	capabilities, plugin, err := parseMySQLGreeting(greeting)
	if err != nil {
		return err
	}
	response := binary.LittleEndian.AppendUint32(nil, mysqlCapabilities)
	response = binary.LittleEndian.AppendUint32(response, 1<<24) // the longest packet that the client accepts
	response = append(response, mysqlCharsetUTF8MB4)
	response = append(response, make([]byte, 23)...) // reserved bytes
	if tlsConfig != nil {
		if capabilities&mysqlCapabilityTLS == 0 {
			return errNoTLS
		}
		binary.LittleEndian.PutUint32(response, mysqlCapabilities|mysqlCapabilityTLS)
		if err := s.writePacket(response); err != nil {
			return err
		}
		conn, err := startTLS(ctx, s.conn, tlsConfig)
		if err != nil {
			return err
		}
		s.conn = conn
	}
	response = append(response, databaseUser+"\x00\x00"...) // the user name, followed by an empty password
	response = append(append(response, plugin...), 0)
	if err := s.writePacket(response); err != nil {
		return err
	}
	for {
		answer, err := s.readPacket()
		if err != nil {
			return err
		}
		switch answer[0] {
		case mysqlOK:
			s.sequenceID = 0
			_ = s.writePacket([]byte{1}) // COM_QUIT. The server has answered, so an error no longer matters
			sendTLSCloseNotify(s.conn)
			return nil
		case mysqlAuthMoreData:
		case mysqlAuthSwitch:
			if err := s.writePacket(nil); err != nil { // Send the empty password again, for the new plugin.
				return err
			}
		case mysqlError:
			return errorFromMySQLPacket(answer)
		default:
			return errNotMySQL
		}
	}
}

var (
	errNotMySQL = errors.New("it isn't a packet of MySQL")
	errNoTLS    = &probe.InconclusiveError{ServerAnswered: true, Reason: "it doesn't support TLS: remove tls from servers.probe.tcp"}
)

// parseMySQLGreeting returns the capabilities of a server, and the plugin that checks passwords by default.
func parseMySQLGreeting(greeting []byte) (capabilities uint16, plugin []byte, err error) {
	if greeting[0] == mysqlError {
		return 0, nil, errorFromMySQLPacket(greeting)
	}
	// Skip the server version, which is a zero-terminated string. It is followed by the thread ID, 8 random
	// bytes, a zero byte and then the capability flags.
	_, rest, ok := bytes.Cut(greeting, []byte{0})
	if greeting[0] != 10 || !ok || len(rest) < 15 {
		return 0, nil, errNotMySQL
	}
	plugin = bytes.TrimSuffix(greeting, []byte{0})
	return binary.LittleEndian.Uint16(rest[13:]), plugin[bytes.LastIndexByte(plugin, 0)+1:], nil
}

// errorFromMySQLPacket returns an error that quotes the server's error packet, with advice on how to fix it.
func errorFromMySQLPacket(packet []byte) error {
	if len(packet) < 3 {
		return errNotMySQL
	}
	var advice string
	switch binary.LittleEndian.Uint16(packet[1:]) {
	case 1045, 1130, 1698: // access denied
		advice = ": create the user " + databaseUser + " without a password and without rights"
	case 1129: // blocked after too many failed logins
		advice = ": unblock the address with FLUSH HOSTS"
	case 3159: // the server requires TLS (require_secure_transport)
		advice = ": set servers.probe.tcp.tls"
	}
	message := packet[3:]
	if len(message) > 6 && message[0] == '#' {
		message = message[6:] // skip the SQLSTATE
	}
	return unexpectedAnswerError(message, advice)
}

// readPacket returns the next packet, which is never empty.
func (s *mysqlSession) readPacket() ([]byte, error) {
	var header [4]byte
	if _, err := io.ReadFull(s.conn, header[:]); err != nil {
		return nil, err
	}
	s.sequenceID = header[3] + 1
	length := binary.LittleEndian.Uint32(header[:]) & (1<<24 - 1)
	if length == 0 || length > mysqlMaxPacketBytes {
		return nil, errNotMySQL
	}
	packet := make([]byte, length)
	_, err := io.ReadFull(s.conn, packet)
	return packet, err
}

func (s *mysqlSession) writePacket(packet []byte) error {
	header := binary.LittleEndian.AppendUint32(nil, uint32(len(packet))|uint32(s.sequenceID)<<24)
	s.sequenceID++
	_, err := s.conn.Write(append(header, packet...))
	return err
}
