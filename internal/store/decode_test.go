package store

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// FuzzDecodeSessionFast compares the sessions that decodeSessionFast reads with those of encoding/json.
func FuzzDecodeSessionFast(f *testing.F) {
	for _, seed := range []string{
		`{"server":"im/server-0","incarnation":"pid-1.2","principal":"alice","offline":true,"since":1700000000000,"lastSeen":5,"interval":60000}`,
		`{"server":"","incarnation":"","since":0,"interval":0}`,
		`{"server":"a\\","since":-1}`, `{"since":01}`, `{"since":99999999999999999999}`, `{"server":"\x7f"}`, `{}`, `{"server":"a"} `, `{"server":"a","since":`, `}`, `,"since":5}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, encoded []byte) {
		var got, want record.Session
		if !decodeSessionFast(encoded, &got) {
			return
		}
		if err := json.Unmarshal(encoded, &want); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got  %+v\nwant %+v, %v", got, want, err)
		}
	})
}

func TestUsualSessionIsReadWithoutReflection(t *testing.T) {
	for _, want := range []record.Session{
		{Server: "im/server-0", Incarnation: "pid-1.2", Principal: "alice", Since: 1_700_000_000_000, HeartbeatIntervalMillis: 60_000},
		{Server: "im/server-0", Incarnation: "pid-1.2", Offline: true, Since: 1_700_000_000_000, LastSeen: 1_699_999_999_000, HeartbeatIntervalMillis: 60_000},
	} {
		var got record.Session
		encoded, err := json.Marshal(want)
		if err != nil || !decodeSessionFast(encoded, &got) || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
