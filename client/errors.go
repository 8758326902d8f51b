package client

import (
	"errors"
	"fmt"

	"github.com/eclipse/paho.golang/packets"
)

// Errors that you can check for with errors.Is.
var (
	// ErrClosed: the client is closed.
	ErrClosed = errors.New("client is closed")
	// ErrCredentials: a server refused the token, password or certificate. Other servers would
	// refuse it too, so the client waits about MaxBackoff before it tries again.
	ErrCredentials = errors.New("credentials refused")
	// ErrProtocol: the other side isn't an MQTT 5 server, or it broke the protocol.
	ErrProtocol = errors.New("not MQTT 5")
	// ErrTimeout: a server didn't accept the client in time.
	ErrTimeout = errors.New("no answer in time")
	// ErrLate means that the connected server answered too many consecutive heartbeats late or not at all. A
	// timeout while connecting is ErrTimeout.
	ErrLate = errors.New("answers are late")
	// ErrNetworkChanged: the program called Client.NetworkChanged.
	ErrNetworkChanged = errors.New("the network has changed")
	// ErrForgotten means that the server no longer has a session for the client. It occurs only when
	// heartbeats are sent over UDP.
	ErrForgotten = errors.New("the server has no session of the client")
	// ErrMoved: the program called Client.Move.
	ErrMoved = errors.New("the program asked for another server")
	// ErrTooLarge: the message is larger than the server allows.
	ErrTooLarge = errors.New("too large for the server")
)

// errNotConnected is returned by Close if the client had no connection on which to announce that it is going
// offline.
var errNotConnected = errors.New("no server is connected")

// AttemptError is the error of an attempt to connect to one address.
type AttemptError struct {
	Address string
	Err     error
}

func (e *AttemptError) Error() string { return fmt.Sprintf("connect to %s: %v", e.Address, e.Err) }

// Unwrap returns the cause.
func (e *AttemptError) Unwrap() error { return e.Err }

// Refusal is an MQTT answer in which a server refuses something.
type Refusal struct {
	// Packet is the type of the refusing packet: CONNACK, PUBACK, SUBACK, DISCONNECT or datagram.
	Packet string
	// Code is the MQTT 5 reason code.
	Code byte
	// Reason is the server's explanation. It can be empty.
	Reason string
}

func (r *Refusal) Error() string {
	if r.Reason == "" {
		return fmt.Sprintf("%s with reason code 0x%02X", r.Packet, r.Code)
	}
	return fmt.Sprintf("%s with reason code 0x%02X: %s", r.Packet, r.Code, r.Reason)
}

// Is makes a refusal of the credentials match ErrCredentials in errors.Is.
func (r *Refusal) Is(target error) bool {
	if target != ErrCredentials {
		return false
	}
	switch r.Code {
	case packets.ConnackBadUsernameOrPassword, packets.ConnackNotAuthorized, packets.ConnackBanned, packets.ConnackBadAuthenticationMethod:
		return true
	}
	return false
}

// isClientSpecific reports whether the server is healthy and refuses only this client. The causes are invalid
// credentials, a wrong timestamp in a signature (0x83), and missing heartbeats (0x8D).
func (r *Refusal) isClientSpecific() bool {
	switch r.Code {
	case packets.DisconnectImplementationSpecificError, packets.DisconnectKeepAliveTimeout:
		return true
	}
	return r.Is(ErrCredentials)
}

// appliesToAllServers reports whether every other server would refuse the client, too.
func (r *Refusal) appliesToAllServers() bool {
	switch r.Code {
	case packets.ConnackMalformedPacket, packets.ConnackProtocolError, packets.ConnackUnsupportedProtocolVersion,
		packets.ConnackInvalidClientID, packets.ConnackPacketTooLarge:
		return true
	}
	return r.Is(ErrCredentials)
}

// isServerBusy reports whether the server refused only because it is overloaded or a quota is used up, so
// that a later attempt may succeed.
func (r *Refusal) isServerBusy() bool {
	switch r.Code {
	case packets.ConnackServerBusy, packets.ConnackQuotaExceeded, packets.ConnackConnectionRateExceeded:
		return true
	}
	return false
}

// isRedirect reports whether the server sends the client to another one.
func (r *Refusal) isRedirect() bool {
	return r.Code == packets.DisconnectUseAnotherServer || r.Code == packets.DisconnectServerMoved
}
