package session

import (
	"bytes"
	"encoding/binary"
	"slices"
)

// This file recognizes what clients of WebSockets, MQTT and NATS send. Such a client often expects no answer,
// and so doesn't send its message again after a reset. The severer therefore leaves these bytes in the socket.
//
// It can't see through TLS.

// LooksLikeMessages reports whether data begins with a whole message, and has nothing but messages. The last may be cut
// off.
func LooksLikeMessages(data []byte) bool {
	return isChain(data, webSocketFrameSize) || isChain(data, mqttPacketSize) || isNATS(data)
}

// isChain follows the sizes of the messages. sizeOf returns 0 if data doesn't begin with the header of one.
func isChain(data []byte, sizeOf func(data []byte) uint64) bool {
	for isFirst := true; ; isFirst = false {
		switch size := sizeOf(data); {
		case size == 0:
			return false
		case size > uint64(len(data)):
			return !isFirst
		case size == uint64(len(data)):
			return true
		default:
			data = data[size:]
		}
	}
}

// webSocketFrameSize returns the size of a client's frame (RFC 6455, section 5.2).
func webSocketFrameSize(data []byte) uint64 {
	const (
		headerSize, maskSize = 2, 4
		// Compression uses the first reserved bit. No common extension uses the other two.
		unusedBits, opcodeBits, maskBit = 0x30, 0x0f, 0x80
		hasShortLength, hasLongLength   = 126, 127
	)
	opcodes := []byte{0, 1, 2, 8, 9, 10} // continuation, text, binary, close, ping and pong
	if len(data) < headerSize || data[0]&unusedBits != 0 || !slices.Contains(opcodes, data[0]&opcodeBits) || data[1]&maskBit == 0 {
		return 0
	}
	switch length, rest := data[1]&^maskBit, data[headerSize:]; {
	case length < hasShortLength:
		return headerSize + maskSize + uint64(length)
	case length == hasShortLength && len(rest) >= 2:
		return headerSize + 2 + maskSize + uint64(binary.BigEndian.Uint16(rest))
	case length == hasLongLength && len(rest) >= 8 && binary.BigEndian.Uint32(rest) == 0:
		return headerSize + 8 + maskSize + binary.BigEndian.Uint64(rest)
	}
	return 0
}

// mqttPacketSize returns the size of a packet that a connected client may send (MQTT 5.0, section 2.1).
func mqttPacketSize(data []byte) uint64 {
	const (
		publish, typeBits, maxLengthSize = 0x30, 0xf0, 4
		pingRequest, disconnect          = 0xc0, 0xe0
	)
	acknowledgements, subscriptions := []byte{0x40, 0x50, 0x62, 0x70}, []byte{0x82, 0xa2}
	if len(data) == 0 {
		return 0
	}
	length, lengthSize := binary.Uvarint(data[1:])
	if lengthSize <= 0 || lengthSize > maxLengthSize {
		return 0
	}
	var isValid bool
	switch kind, body := data[0], data[1+lengthSize:]; {
	case kind&typeBits == publish: // it begins with the length of its topic
		isValid = len(body) >= 2 && 2+uint64(binary.BigEndian.Uint16(body)) <= length
	case slices.Contains(acknowledgements, kind): // a longer one could be the "P" of an HTTP method
		isValid = length >= 2 && length <= 4
	case slices.Contains(subscriptions, kind):
		isValid = length >= 2
	case kind == pingRequest, kind == disconnect:
		isValid = length == 0
	}
	if !isValid {
		return 0
	}
	return 1 + uint64(lengthSize) + length
}

// isNATS looks only at the first operation, because its name is enough.
func isNATS(data []byte) bool {
	operations := []string{"PUB ", "HPUB ", "SUB ", "UNSUB ", "PING\r\n", "PONG\r\n"}
	return slices.ContainsFunc(operations, func(name string) bool { return bytes.HasPrefix(data, []byte(name)) })
}
