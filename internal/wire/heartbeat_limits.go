package wire

import (
	"fmt"
	"regexp"
)

// Limits for the attributes of a client.
const (
	MaxAttributes     = 16
	MaxAttributeBytes = 1 << 10 // names and values together
)

// CheckAttributes returns an error if a server would reject these attributes.
func CheckAttributes(attributes map[string]string) error {
	size := 0
	for name, value := range attributes {
		size += len(name) + len(value)
	}
	if len(attributes) > MaxAttributes || size > MaxAttributeBytes {
		return fmt.Errorf("%d attributes with %d bytes are too many: at most %d with %d bytes in total are allowed", len(attributes), size, MaxAttributes, MaxAttributeBytes)
	}
	return nil
}

// HeartbeatKeySize is the length of a key for PropHeartbeatKey, in bytes.
const HeartbeatKeySize = 32

// AppendSignedHeader appends the text that is signed together with the payload (PropSignature): the topic
// and the time, with a line feed after each.
func AppendSignedHeader(b []byte, topic, unixMilli string) []byte {
	b = append(append(b, topic...), '\n')
	return append(append(b, unixMilli...), '\n')
}

// Common kinds of networks (PropNetwork). Clients can use other names.
const (
	NetworkCell  = "cell"
	NetworkWiFi  = "wifi"
	NetworkWired = "wired"
)

var locationPattern = regexp.MustCompile(`^[A-Za-z0-9._-]{0,32}$`)

// ValidLocation reports whether s can name a network or a region. It can be empty.
func ValidLocation(s string) bool { return locationPattern.MatchString(s) }

// IdleOutcomes counts how often a client's connection survived an idle period of about Interval milliseconds,
// and how often it was lost.
type IdleOutcomes struct {
	Interval int64 `json:"interval"`
	Survived int   `json:"answered,omitempty"`
	Lost     int   `json:"lost,omitempty"`
}

// Limits for the IdleOutcomes in one heartbeat, so that no client outweighs the others.
const (
	MaxIdleOutcomes        = 32
	MaxReportedIdlePeriods = 256 // idle periods in total
)

// CheckIdleOutcomes returns an error if a server would reject these outcomes.
func CheckIdleOutcomes(outcomes []IdleOutcomes) error {
	if len(outcomes) > MaxIdleOutcomes {
		return fmt.Errorf("%d outcomes are too many: at most %d are allowed", len(outcomes), MaxIdleOutcomes)
	}
	sum := 0
	for _, o := range outcomes {
		if o.Interval <= 0 || o.Survived < 0 || o.Lost < 0 || o.Survived > MaxReportedIdlePeriods || o.Lost > MaxReportedIdlePeriods {
			return fmt.Errorf("an outcome has the interval %d ms, %d answered and %d lost: the interval must be positive and the counts from 0 to %d", o.Interval, o.Survived, o.Lost, MaxReportedIdlePeriods)
		}
		sum += o.Survived + o.Lost
	}
	if sum > MaxReportedIdlePeriods {
		return fmt.Errorf("%d silences in one report are too many: at most %d are allowed", sum, MaxReportedIdlePeriods)
	}
	return nil
}
