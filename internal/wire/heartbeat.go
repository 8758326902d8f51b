package wire

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Attributes are the key-value pairs that a client sends with a heartbeat. A JSON value can be a string, a
// number or a boolean, and is stored as a string. Keys with the value null are skipped.
type Attributes map[string]string

// UnmarshalJSON reads a JSON object. null leaves the attributes as they are.
func (a *Attributes) UnmarshalJSON(raw []byte) error {
	var values map[string]json.RawMessage
	if err := json.Unmarshal(raw, &values); err != nil {
		return &HeartbeatError{`"attributes" must be a JSON object, such as {"battery":80}`, true}
	}
	if values == nil {
		return nil
	}
	parsed := make(Attributes, len(values))
	var nested []string
	for name, value := range values {
		switch value[0] {
		case 'n':
		case '{', '[':
			nested = append(nested, name)
		case '"':
			var text string
			if err := json.Unmarshal(value, &text); err != nil {
				return err
			}
			parsed[name] = text
		default:
			parsed[name] = string(value)
		}
	}
	if len(nested) > 0 {
		slices.Sort(nested)
		return &HeartbeatError{fmt.Sprintf("attribute %s is an object or a list: send text, a number or a boolean", quoteTruncated(nested[0])), true}
	}
	*a = parsed
	return nil
}

// Milliseconds is a duration in a heartbeat. In JSON, it can be a number with a fraction, or a
// number in quotes.
type Milliseconds int64

// UnmarshalJSON reads a number. null leaves the duration as it is.
func (m *Milliseconds) UnmarshalJSON(raw []byte) error {
	text := string(raw)
	if text == "null" {
		return nil
	}
	if len(text) > 1 && text[0] == '"' {
		text = text[1 : len(text)-1]
	}
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || !(math.Abs(n) <= math.MaxInt32) {
		return &HeartbeatError{`"interval" must be a number of milliseconds, such as 30000`, false}
	}
	*m = Milliseconds(n)
	return nil
}

// HeartbeatError explains in one sentence what is wrong with the data of a heartbeat.
type HeartbeatError struct {
	message string
	// OnlyAttributesInvalid is true if the error is in the attributes, and no other part of the heartbeat is
	// known to be invalid.
	OnlyAttributesInvalid bool
}

func (e *HeartbeatError) Error() string { return e.message }

// DecodeHeartbeat reads the data of a heartbeat, a JSON object, into a struct. Empty data changes
// nothing. It ignores a byte-order mark, and everything after the object, because some C programs
// send their whole buffer. Every error is a *HeartbeatError.
func DecodeHeartbeat(data []byte, into any) error {
	if len(data) > 0 && data[0] >= 0xef { // the data may begin with a byte-order mark, since JSON never begins with such a byte
		if text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), data); err == nil {
			data = text
		}
	}
	data = bytes.TrimSpace(bytes.TrimRight(data, "\x00"))
	if len(data) == 0 {
		return nil
	}
	err := json.Unmarshal(data, into)
	if _, ok := errors.AsType[*json.SyntaxError](err); ok {
		err = json.NewDecoder(bytes.NewReader(data)).Decode(into) // unlike Unmarshal, a Decoder ignores data after the object
	}
	var heartbeatErr *HeartbeatError
	var typeErr *json.UnmarshalTypeError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &heartbeatErr):
		return heartbeatErr
	case errors.As(err, &typeErr) && typeErr.Field != "":
		return &HeartbeatError{fmt.Sprintf("%s can't be a JSON %s", quoteTruncated(typeErr.Field), typeErr.Value), false}
	}
	return &HeartbeatError{`the data of a heartbeat must be a JSON object, such as {"attributes":{"battery":80}}`, false}
}

// quoteTruncated quotes a client's text for use in an error, and truncates long text.
func quoteTruncated(name string) string {
	const maxBytes = 64
	if len(name) > maxBytes {
		name = strings.ToValidUTF8(name[:maxBytes], "") + "…"
	}
	return strconv.Quote(name)
}
