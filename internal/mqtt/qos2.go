package mqtt

// AppendPubrec appends a PUBREC, the answer to a PUBLISH of QoS 2. It has the form of a
// PUBACK (section 3.5). The client then sends a PUBREL, which AppendPubcomp answers.
func (a Puback) AppendPubrec(b []byte, v Version, limit uint32) []byte {
	start := len(b)
	b = a.Append(b, v, limit)
	b[start] = byte(PUBREC) << 4
	return b
}

// AppendPubcomp appends a PUBCOMP, the answer to a PUBREL.
func AppendPubcomp(b []byte, packetID uint16) []byte {
	return append(b, byte(PUBCOMP)<<4, 2, byte(packetID>>8), byte(packetID))
}
