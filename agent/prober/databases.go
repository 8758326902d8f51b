package prober

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"

	"github.com/rollcall-dev/rollcall/agent/probe"
)

// databaseUser is the user name with which the database probes log in.
const databaseUser = "rollcall"

// SQLSTATE codes of PostgreSQL.
const (
	postgresCannotConnectNow   = "57P03" // the application starts, recovers or shuts down, or is a standby that serves no queries
	postgresTooManyConnections = "53300"
)

// NewPostgreSQLProbe returns a probe that begins a login. The application then starts a backend, which reads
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

// errorFromPostgreSQLResponse returns an error that quotes the message in an ErrorResponse. The response has a
// header of five bytes. Each field begins with a letter for its type, and ends with a zero byte.
func errorFromPostgreSQLResponse(answer []byte) error {
	var code, message []byte
	for field := range bytes.SplitSeq(answer[min(5, len(answer)):], []byte{0}) {
		if text, ok := bytes.CutPrefix(field, []byte("C")); ok {
			code = text
		} else if text, ok := bytes.CutPrefix(field, []byte("M")); ok {
			message = text
		}
	}
	switch {
	case message == nil:
		return unexpectedAnswerError(answer, ": check servers.port and servers.probe.tcp.preset")
	case string(code) == postgresCannotConnectNow:
		return &ApplicationError{Status: quotePrintable(message)}
	case string(code) == postgresTooManyConnections:
		return unexpectedAnswerError(message, connectionLimitAdvice("max_connections"))
	case bytes.Contains(message, []byte("pg_hba.conf")):
		return unexpectedAnswerError(message, ": allow this login in pg_hba.conf, or set servers.probe.tcp.tls if the server requires TLS")
	}
	return unexpectedAnswerError(message, "")
}

// connectionLimitAdvice returns the advice for a database that has reached its limit of connections. That
// isn't a failure: the database serves the clients that it has. Moving them would abort their work, and could
// push the other pods to their limits.
func connectionLimitAdvice(setting string) string {
	return ", but still serves the clients that it has: raise " + setting + ", or make their pools smaller"
}

// MySQLProbe logs in to MySQL or MariaDB as a user without a password, and then quits. It completes the login
// because these databases block a client's address after 100 connections that end earlier (max_connect_errors).
type MySQLProbe struct{ TLS *tls.Config }

// Multiplexes returns false: an open connection occupies a thread of the application.
func (m *MySQLProbe) Multiplexes() bool { return false }

// Open sends nothing, because the application speaks first.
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

	// The first byte of a packet from the application.
	mysqlOK           = 0x00
	mysqlAuthMoreData = 0x01 // more authentication data; the result of the login comes in the next packet
	mysqlAuthSwitch   = 0xfe // the application asks to switch to another authentication plugin
	mysqlError        = 0xff

	// Capability flags that the client and the application exchange in the MySQL handshake.
	mysqlCapabilityTLS = 1 << 11
	mysqlCapabilities  = 1<<0 | 1<<9 | 1<<15 | 1<<19 // long passwords, protocol 4.1, secure authentication, plugins

	mysqlCharsetUTF8MB4 = 45

	// The first byte of a command.
	mysqlCommandQuit  = 0x01
	mysqlCommandQuery = 0x03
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
			if mayBeGaleraNode(greeting) {
				err = s.runEmptyStatement()
			}
			s.sequenceID = 0
			_ = s.writePacket([]byte{mysqlCommandQuit}) // The application has answered, so an error no longer matters.
			sendTLSCloseNotify(s.conn)
			return err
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

// mayBeGaleraNode reports whether the version in a greeting has a suffix, as with MariaDB and Percona XtraDB Cluster.
// The probe sends no SQL statement to other applications, because a proxy would forward the statement to a database
// behind it.
func mayBeGaleraNode(greeting []byte) bool {
	version, _, _ := bytes.Cut(greeting, []byte{0})
	return bytes.Contains(version, []byte("-"))
}

// runEmptyStatement returns an ApplicationError if the application accepts logins but no statements, as a Galera node
// does that has lost its cluster. Such a node still answers COM_PING and SELECT 1. DO needs no rights.
func (s *mysqlSession) runEmptyStatement() error {
	s.sequenceID = 0
	if err := s.writePacket(append([]byte{mysqlCommandQuery}, "DO 1"...)); err != nil {
		return err
	}
	answer, err := s.readPacket()
	if err != nil || answer[0] != mysqlError {
		return err
	}
	if failure, ok := errors.AsType[*ApplicationError](errorFromMySQLPacket(answer)); ok {
		return failure
	}
	return nil // Other errors, such as an expired password, concern only the probe's user.
}

var (
	errNotMySQL = errors.New("it isn't a packet of MySQL")
	errNoTLS    = &probe.InconclusiveError{PodAnswered: true, Reason: "it doesn't support TLS: remove tls from servers.probe.tcp"}
)

// parseMySQLGreeting returns the capabilities of an application, and the plugin that checks passwords by default.
func parseMySQLGreeting(greeting []byte) (capabilities uint16, plugin []byte, err error) {
	if greeting[0] == mysqlError {
		return 0, nil, errorFromMySQLPacket(greeting)
	}
	// Skip the application's version, which is a zero-terminated string. It is followed by the thread ID, 8 random
	// bytes, a zero byte and then the capability flags.
	_, rest, ok := bytes.Cut(greeting, []byte{0})
	if greeting[0] != 10 || !ok || len(rest) < 15 {
		return 0, nil, errNotMySQL
	}
	plugin = bytes.TrimSuffix(greeting, []byte{0})
	return binary.LittleEndian.Uint16(rest[13:]), plugin[bytes.LastIndexByte(plugin, 0)+1:], nil
}

// errorFromMySQLPacket returns an error that quotes the application's error packet. It is an ApplicationError if all
// clients get this answer. Otherwise it has advice on how to fix the problem.
func errorFromMySQLPacket(packet []byte) error {
	if len(packet) < 3 {
		return errNotMySQL
	}
	message := packet[3:]
	if len(message) > 6 && message[0] == '#' {
		message = message[6:] // skip the SQLSTATE
	}
	var advice string
	switch binary.LittleEndian.Uint16(packet[1:]) {
	case 1047, 1053, 3032: // a Galera node isn't ready, the application shuts down, or it is in offline_mode
		return &ApplicationError{Status: quotePrintable(message)}
	case 1040:
		advice = connectionLimitAdvice("max_connections")
	case 1045, 1130, 1698: // access denied
		advice = ": create the user " + databaseUser + " without a password and without rights"
	case 1129: // blocked after too many failed logins
		advice = ": unblock the address with FLUSH HOSTS"
	case 3159: // the application requires TLS (require_secure_transport)
		advice = ": set servers.probe.tcp.tls"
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
