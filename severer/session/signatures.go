package session

// SignatureSize is how many bytes of a packet a Signature compares.
const SignatureSize = 12

// Role is what a packet means if it has a Signature.
type Role uint8

// The roles. They have the values of enum role in the eBPF program, and the meanings of the fields of protocol.
const (
	Opens Role = iota + 1
	Subscribes
	Asks
	Continues
)

// Signature is a pattern, in the layout of struct signature in the eBPF program. A client's packet has it if the bits
// of its first bytes equal Value, wherever Mask has a bit. For a WebSocket, these bytes are the first byte of the frame,
// and then its payload without the mask.
type Signature struct {
	Value, Mask [SignatureSize]byte
	Kind        Kind
	Role        Role
	// SizeOffset is that of protocol, for the role Continues.
	SizeOffset int8
	_          [5]byte
}

// Signatures returns the patterns of all protocols, except Continuations. In a pattern, "?" stands for any byte, and "#" for a digit. A
// capital letter stands for both cases.
func Signatures() (all []Signature) {
	for _, p := range protocols {
		add := func(role Role, patterns []string) {
			for _, pattern := range patterns {
				all = append(all, compile(p.kind, role, pattern))
			}
		}
		add(Opens, p.opens)
		add(Subscribes, p.subscribes)
		add(Asks, p.asks)
	}
	return all
}

// Continuations returns the Signatures with the role Continues. They apply to the bytes of a WebSocket as they are.
func Continuations() (all []Signature) {
	for _, p := range protocols {
		for _, pattern := range p.continues {
			s := compile(p.kind, Continues, pattern)
			s.SizeOffset = p.sizeOffset
			all = append(all, s)
		}
	}
	return all
}

func compile(kind Kind, role Role, pattern string) Signature {
	const allBits, digitBits, caseBit = 0xff, 0xf0, 0x20
	s := Signature{Kind: kind, Role: role}
	for i, b := range []byte(pattern) {
		switch {
		case b == '?':
		case b == '#':
			s.Value[i], s.Mask[i] = '0', digitBits
		case b >= 'A' && b <= 'Z' && role != Continues:
			s.Value[i], s.Mask[i] = b, allBits&^caseBit
		default:
			s.Value[i], s.Mask[i] = b, allBits
		}
	}
	return s
}
