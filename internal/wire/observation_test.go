package wire

import (
	"encoding/json"
	"strings"
	"testing"
)

// Two adjacent versions must work together: the older one ignores resource pressure, and without pressure the
// JSON is unchanged.
func TestOlderVersionsIgnoreResourcePressure(t *testing.T) {
	plain, err := json.Marshal(Observation{Result: ProbeOK})
	if err != nil || strings.Contains(string(plain), "strain") {
		t.Errorf("without a number of connections: got %s, error %v", plain, err)
	}
	withPressure, err := json.Marshal(Observation{Result: ProbeOK, Pressure: ResourcePressure{Kind: "throttled", Detail: "throttled 93 % of the last 2s"}})
	if err != nil {
		t.Fatal(err)
	}
	var before struct{ Band ProbeResult }
	if err := json.Unmarshal(withPressure, &before); err != nil || before.Band != ProbeOK {
		t.Errorf("read by an older version: got %+v, error %v", before, err)
	}
	var o Observation
	if err := json.Unmarshal(withPressure, &o); err != nil || o.Pressure.Kind != "throttled" || o.Pressure.Detail == "" {
		t.Errorf("read again: got %+v, error %v", o, err)
	}
	if err := json.Unmarshal(plain, &o); err != nil {
		t.Error(err)
	}
}
