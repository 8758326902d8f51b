package mqtt

import "slices"

// allowedReasonsByPacket lists the reason codes that a server may send in each packet type of version 5
// (tables 3-1, 3-4, 3-5, 3-8, 3-9 and 3-10).
var allowedReasonsByPacket = map[PacketType][]ReasonCode{
	CONNACK: {
		Success, UnspecifiedError, MalformedPacket, ProtocolError, ImplementationSpecificError, UnsupportedVersion, InvalidClientID,
		BadUserNameOrPassword, NotAuthorized, ServerUnavailable, ServerBusy, BadAuthMethod, TopicNameInvalid, PacketTooLarge,
		QuotaExceeded, PayloadFormatInvalid, RetainNotSupported, QoSNotSupported, UseAnotherServer,
	},
	PUBACK: {
		Success, UnspecifiedError, ImplementationSpecificError, NotAuthorized, TopicNameInvalid, QuotaExceeded, PayloadFormatInvalid,
	},
	PUBREC: {
		Success, UnspecifiedError, ImplementationSpecificError, NotAuthorized, TopicNameInvalid, QuotaExceeded, PayloadFormatInvalid,
	},
	SUBACK: {
		Success, GrantedQoS1, UnspecifiedError, ImplementationSpecificError, NotAuthorized, TopicFilterInvalid, QuotaExceeded,
		SharedSubscriptionsNotSupported, SubscriptionIDsNotSupported,
	},
	UNSUBACK: {Success, NoSubscriptionExisted, UnspecifiedError, ImplementationSpecificError, NotAuthorized, TopicFilterInvalid},
	DISCONNECT: {
		Success, UnspecifiedError, MalformedPacket, ProtocolError, ImplementationSpecificError, NotAuthorized, ServerBusy, ServerShuttingDown,
		KeepAliveTimeout, SessionTakenOver, TopicFilterInvalid, TopicNameInvalid, ReceiveMaximumExceeded, TopicAliasInvalid,
		PacketTooLarge, MessageRateTooHigh, QuotaExceeded, PayloadFormatInvalid, RetainNotSupported, QoSNotSupported, UseAnotherServer,
		SharedSubscriptionsNotSupported, SubscriptionIDsNotSupported,
	},
}

// NearestAllowedIn returns the reason to send in a packet of this type: r itself, or the nearest reason that
// the standard allows there.
func (r ReasonCode) NearestAllowedIn(t PacketType) ReasonCode {
	if slices.Contains(allowedReasonsByPacket[t], r) {
		return r
	}
	switch {
	case t == CONNACK && r == ServerShuttingDown:
		return ServerUnavailable
	case t == DISCONNECT && r == ServerUnavailable:
		return ServerBusy
	case t == DISCONNECT && (r == BadUserNameOrPassword || r == BadAuthMethod):
		return NotAuthorized
	case !r.IsError():
		return Success
	}
	return ImplementationSpecificError
}
