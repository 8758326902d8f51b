package wire

import (
	"fmt"
	"regexp"
)

// Limits for the attributes of a client.
const (
	MaxAttributes     = 16
	MaxAttributeBytes = 1 << 10 // total size of all names and values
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

var networkOrRegionPattern = regexp.MustCompile(`^[A-Za-z0-9._-]{0,32}$`)

// ValidNetworkOrRegion reports whether s can name a network or a region. It can be empty.
func ValidNetworkOrRegion(s string) bool { return networkOrRegionPattern.MatchString(s) }

// IdleSurvivalCounts counts how often a client's connection survived an idle period of about Interval milliseconds,
// and how often it was lost.
type IdleSurvivalCounts struct {
	Interval int64 `json:"interval"`
	Survived int   `json:"answered,omitempty"`
	Lost     int   `json:"lost,omitempty"`
}

// Limits on the IdleSurvivalCounts in one heartbeat. They keep a single client from dominating the statistics
// of all clients.
const (
	MaxIdleSurvivalEntries = 32
	MaxReportedIdlePeriods = 256 // most idle periods in one heartbeat, counting Survived and Lost of all entries
)

// CheckIdleSurvivalCounts returns an error if a server would reject a client's counts of the idle periods that
// its connections have survived or lost.
func CheckIdleSurvivalCounts(outcomes []IdleSurvivalCounts) error {
	if len(outcomes) > MaxIdleSurvivalEntries {
		return fmt.Errorf("%d outcomes are too many: at most %d are allowed", len(outcomes), MaxIdleSurvivalEntries)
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
