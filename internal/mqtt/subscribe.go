package mqtt

// AppendSuback appends a SUBACK packet to b. reasons holds, for each topic filter, the granted QoS or the
// reason for refusing the filter. reasonString is sent only in MQTT 5, and is omitted if the packet would
// exceed limit bytes. A limit of 0 means no limit.
func AppendSuback(b []byte, v Version, packetID uint16, reasons []ReasonCode, reasonString string, limit uint32) []byte {
	codes := make([]byte, len(reasons))
	for i, r := range reasons {
		codes[i] = byte(r)
		if v != V5 && r.IsError() {
			codes[i] = 0x80 // the only failure code of MQTT 3.1.1 [3.1.1: 3.9.3-2]
		}
	}
	if v != V5 {
		return appendFrame(b, SUBACK, encodePacketID(packetID), codes)
	}
	return (&propertyWriter{reasonString: reasonString}).appendPacket(b, SUBACK, encodePacketID(packetID), codes, limit)
}

// AppendUnsuback appends an UNSUBACK packet to b. reasons holds Success or NoSubscriptionExisted for each
// topic filter.
func AppendUnsuback(b []byte, v Version, packetID uint16, reasons []ReasonCode) []byte {
	if v != V5 { // before MQTT 5, UNSUBACK has no reason codes
		return appendFrame(b, UNSUBACK, encodePacketID(packetID), nil)
	}
	codes := make([]byte, len(reasons))
	for i, r := range reasons {
		codes[i] = byte(r)
	}
	return (&propertyWriter{}).appendPacket(b, UNSUBACK, encodePacketID(packetID), codes, 0)
}

func encodePacketID(packetID uint16) []byte { return []byte{byte(packetID >> 8), byte(packetID)} }

// ServerPublish is a PUBLISH from the server, of QoS 0 or 1.
type ServerPublish struct {
	Topic   string
	Payload []byte
	Retain  bool
	// PacketID is 0 for QoS 0.
	PacketID uint16

	// The fields below exist only in MQTT 5.

	// SubscriptionID is the identifier that the client chose for its subscription, or 0 if it chose none.
	SubscriptionID int
	UserProperties []UserProperty
}

// Append appends the encoded packet to b. It omits UserProperties if the packet would exceed limit bytes (0
// means no limit). If the packet is still too long, Append appends nothing and returns false, because the
// packet must not be sent [MQTT-3.1.2-24].
func (m ServerPublish) Append(b []byte, v Version, limit uint32) ([]byte, bool) {
	first := byte(PUBLISH) << 4
	head := appendString(make([]byte, 0, 2+len(m.Topic)+8), m.Topic)
	if m.Retain {
		first |= 1
	}
	if m.PacketID != 0 {
		first |= 1 << 1
		head = append(head, byte(m.PacketID>>8), byte(m.PacketID))
	}
	start := len(b)
	if v == V5 {
		p := propertyWriter{userProperties: m.UserProperties}
		if m.SubscriptionID > 0 {
			p.encoded = appendVarint([]byte{propSubscriptionID}, m.SubscriptionID)
		}
		b = p.appendPacket(b, PacketType(0), head, m.Payload, limit)
	} else {
		b = appendFrame(b, PacketType(0), head, m.Payload)
	}
	b[start] = first
	if limit > 0 && len(b)-start > int(limit) {
		return b[:start], false
	}
	return b, true
}
