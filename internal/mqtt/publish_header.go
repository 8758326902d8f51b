package mqtt

// maxPeekedTopicLength is the longest topic that ParsePublishHeader reads, in bytes.
const maxPeekedTopicLength = 1 << 10

// ParsePublishHeader parses only the topic, QoS and packet identifier of a PUBLISH that is too large to
// buffer. n is the length of the whole packet, or 0 if buf is too short.
func ParsePublishHeader(buf []byte) (p Publish, n int, err error) {
	if len(buf) == 0 {
		return p, 0, nil
	}
	if err := checkTypeAndFlags(buf[0]); err != nil {
		return p, 0, err
	}
	if PacketTypeOf(buf[0]) != PUBLISH {
		return p, 0, malformedError("%v is not %v", PacketTypeOf(buf[0]), PUBLISH)
	}
	remaining, varintSize, err := decodeVarint(buf[1:])
	if err != nil || varintSize == 0 {
		return p, 0, err
	}
	rest := buf[1+varintSize:]
	if len(rest) < 2 {
		return p, 0, nil
	}
	headerSize := 2 + int(rest[0])<<8 + int(rest[1]) // the length of the topic
	if headerSize > 2+maxPeekedTopicLength {
		return p, 0, &PacketError{PacketTooLarge, "a long packet with a topic of more than 1024 bytes"}
	}
	p.QoS, p.Duplicate, p.Retain = buf[0]>>1&3, buf[0]&8 != 0, buf[0]&1 != 0
	if p.QoS > 0 {
		headerSize += 2
	}
	if headerSize > remaining {
		return Publish{}, 0, malformedError("a topic that is longer than its packet")
	}
	if len(rest) < headerSize {
		return Publish{}, 0, nil
	}
	r := packetReader{unread: rest[:headerSize]}
	p.Topic = r.readString("topic name")
	if p.QoS > 0 {
		p.PacketID = r.readPacketID()
	}
	if r.err != nil {
		return Publish{}, 0, r.err
	}
	return p, 1 + varintSize + remaining, nil
}
