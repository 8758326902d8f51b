package wire_test

import (
	"encoding/json"
	"maps"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

type heartbeat struct {
	Interval   wire.Milliseconds `json:"interval"`
	Attributes wire.Attributes   `json:"attributes"`
	Network    *string           `json:"network"`
}

func TestDecodeHeartbeatReadsIntervalAndAttributes(t *testing.T) {
	utf16 := "\xff\xfe"
	for _, c := range `{"interval":5}` {
		utf16 += string([]byte{byte(c), 0})
	}
	for _, c := range []struct {
		name, data string
		interval   wire.Milliseconds
		attributes wire.Attributes
		wantErr    string
	}{
		{name: "nothing"},
		{name: "white space", data: " \r\n"},
		{name: "null", data: "null"},
		{name: "text", data: `{"attributes":{"room":"1"}}`, attributes: wire.Attributes{"room": "1"}},
		{name: "numbers and booleans", data: `{"attributes":{"battery":80,"t":-3.70,"big":1e99,"on":true,"off":false}}`,
			attributes: wire.Attributes{"battery": "80", "t": "-3.70", "big": "1e99", "on": "true", "off": "false"}},
		{name: "null leaves a name out", data: `{"attributes":{"a":null,"b":1}}`, attributes: wire.Attributes{"b": "1"}},
		{name: "no attributes any more", data: `{"attributes":{}}`, attributes: wire.Attributes{}},
		{name: "attributes as before", data: `{"attributes":null}`},
		{name: "an object in an attribute", data: `{"attributes":{"z":[],"at":{"lat":1}}}`, wantErr: `attribute "at" is an object or a list: send text, a number or a boolean`},
		{name: "a list of attributes", data: `{"attributes":["a"]}`, wantErr: `"attributes" must be a JSON object`},
		{name: "an interval with a fraction", data: `{"interval":30000.0}`, interval: 30000},
		{name: "an interval in quotes", data: `{"interval":"30000"}`, interval: 30000},
		{name: "an interval in words", data: `{"interval":"30s"}`, wantErr: `"interval" must be a number of milliseconds`},
		{name: "an endless interval", data: `{"interval":1e300}`, wantErr: `"interval" must be a number of milliseconds`},
		{name: "no network", data: `{"network":5}`, wantErr: `"network" can't be a JSON number`},
		{name: "a byte-order mark", data: "\ufeff" + `{"interval":5}`, interval: 5},
		{name: "UTF-16", data: utf16, interval: 5},
		{name: "a zero byte at the end", data: "{\"interval\":5}\x00", interval: 5},
		{name: "the rest of a buffer", data: "{\"interval\":5}\x00\x7f{", interval: 5},
		{name: "a list", data: `[1]`, wantErr: "must be a JSON object"},
		{name: "a form", data: `battery=80`, wantErr: "must be a JSON object"},
		{name: "half an object", data: `{"attributes":`, wantErr: "must be a JSON object"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var got heartbeat
			err := wire.DecodeHeartbeat([]byte(c.data), &got)
			if c.wantErr != "" {
				if err == nil || !strings.Contains(err.Error(), c.wantErr) {
					t.Errorf("%v, want %q", err, c.wantErr)
				}
				return
			}
			if err != nil || got.Interval != c.interval || !maps.Equal(got.Attributes, c.attributes) || (got.Attributes == nil) != (c.attributes == nil) {
				t.Errorf("%+v, %v", got, err)
			}
		})
	}
}

// FuzzDecodeHeartbeat checks that no input causes a panic, and that accepted data can be encoded and decoded
// again without a change.
func FuzzDecodeHeartbeat(f *testing.F) {
	for _, s := range []string{`{"attributes":{"a":1,"b":null,"c":"d"},"interval":"5"}`, "\ufeff{}", "\xff\xfe{\x00", `{"attributes":{"a":{}}}`} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var got, again heartbeat
		if wire.DecodeHeartbeat(data, &got) != nil {
			return
		}
		raw, err := json.Marshal(got)
		if err != nil {
			t.Fatal(err)
		}
		if err := wire.DecodeHeartbeat(raw, &again); err != nil || !maps.Equal(got.Attributes, again.Attributes) || got.Interval != again.Interval {
			t.Errorf("%q: %+v, then %+v, %v", data, got, again, err)
		}
	})
}
