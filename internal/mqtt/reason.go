package mqtt

import "fmt"

// ReasonCode is a reason code of MQTT 5 (section 2.4). Version 3.1.1 has return codes in CONNACK
// only, see V311ReturnCode.
type ReasonCode byte

// The reason codes that a heartbeat server uses.
const (
	Success                         ReasonCode = 0x00
	GrantedQoS1                     ReasonCode = 0x01
	DisconnectWithWill              ReasonCode = 0x04
	NoSubscriptionExisted           ReasonCode = 0x11
	UnspecifiedError                ReasonCode = 0x80
	MalformedPacket                 ReasonCode = 0x81
	ProtocolError                   ReasonCode = 0x82
	ImplementationSpecificError     ReasonCode = 0x83
	UnsupportedVersion              ReasonCode = 0x84
	InvalidClientID                 ReasonCode = 0x85
	BadUserNameOrPassword           ReasonCode = 0x86
	NotAuthorized                   ReasonCode = 0x87
	ServerUnavailable               ReasonCode = 0x88
	ServerBusy                      ReasonCode = 0x89
	ServerShuttingDown              ReasonCode = 0x8B
	BadAuthMethod                   ReasonCode = 0x8C
	KeepAliveTimeout                ReasonCode = 0x8D
	SessionTakenOver                ReasonCode = 0x8E
	TopicFilterInvalid              ReasonCode = 0x8F
	TopicNameInvalid                ReasonCode = 0x90
	ReceiveMaximumExceeded          ReasonCode = 0x93
	TopicAliasInvalid               ReasonCode = 0x94
	PacketTooLarge                  ReasonCode = 0x95
	MessageRateTooHigh              ReasonCode = 0x96
	QuotaExceeded                   ReasonCode = 0x97
	PayloadFormatInvalid            ReasonCode = 0x99
	RetainNotSupported              ReasonCode = 0x9A
	QoSNotSupported                 ReasonCode = 0x9B
	UseAnotherServer                ReasonCode = 0x9C
	SharedSubscriptionsNotSupported ReasonCode = 0x9E
	SubscriptionIDsNotSupported     ReasonCode = 0xA1
)

// IsError reports whether the reason is an error.
func (r ReasonCode) IsError() bool { return r >= 0x80 }

// V311ReturnCode converts the reason to the CONNACK return code of MQTT 3.1.1 (table 3.1). ok is false if
// MQTT 3.1.1 has no such code, in which case the server closes the connection without a response.
func (r ReasonCode) V311ReturnCode() (code byte, ok bool) {
	switch r {
	case Success:
		return 0, true
	case UnsupportedVersion:
		return 1, true
	case InvalidClientID:
		return 2, true
	case ServerUnavailable, ServerBusy, ServerShuttingDown, UseAnotherServer, QuotaExceeded:
		return 3, true
	case BadUserNameOrPassword, PacketTooLarge: // only a long password makes a CONNECT too large
		return 4, true
	case NotAuthorized, TopicNameInvalid, QoSNotSupported, RetainNotSupported, ImplementationSpecificError, BadAuthMethod:
		return 5, true
	}
	return 0, false
}

var reasonNames = map[ReasonCode]string{
	Success:                         "success",
	GrantedQoS1:                     "granted QoS 1",
	DisconnectWithWill:              "disconnect with will",
	NoSubscriptionExisted:           "no subscription existed",
	UnspecifiedError:                "unspecified error",
	MalformedPacket:                 "malformed packet",
	ProtocolError:                   "protocol error",
	ImplementationSpecificError:     "implementation specific error",
	UnsupportedVersion:              "unsupported protocol version",
	InvalidClientID:                 "client identifier not valid",
	BadUserNameOrPassword:           "bad user name or password",
	NotAuthorized:                   "not authorized",
	ServerUnavailable:               "server unavailable",
	ServerBusy:                      "server busy",
	ServerShuttingDown:              "server shutting down",
	BadAuthMethod:                   "bad authentication method",
	KeepAliveTimeout:                "keep alive timeout",
	SessionTakenOver:                "session taken over",
	TopicFilterInvalid:              "topic filter invalid",
	TopicNameInvalid:                "topic name invalid",
	ReceiveMaximumExceeded:          "receive maximum exceeded",
	TopicAliasInvalid:               "topic alias invalid",
	PacketTooLarge:                  "packet too large",
	MessageRateTooHigh:              "message rate too high",
	QuotaExceeded:                   "quota exceeded",
	PayloadFormatInvalid:            "payload format invalid",
	RetainNotSupported:              "retain not supported",
	QoSNotSupported:                 "QoS not supported",
	UseAnotherServer:                "use another server",
	SharedSubscriptionsNotSupported: "shared subscriptions not supported",
	SubscriptionIDsNotSupported:     "subscription identifiers not supported",
}

func (r ReasonCode) String() string {
	if s, ok := reasonNames[r]; ok {
		return s
	}
	return fmt.Sprintf("reason %#02x", byte(r))
}
