package store

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// FuzzAppendSessionJSON compares the records of sessions with those of encoding/json.
func FuzzAppendSessionJSON(f *testing.F) {
	f.Add("im/server-0", "pid-1.2", "anonymous", false, int64(1_700_000_000_000), int64(0), int64(60_000), "", "", "", false)
	f.Add("", "", "", true, int64(-1), int64(5), int64(0), "zone", "<a> & \"b\" \\ \u2028 \x7f \x00 é \xff", "gone", true)
	f.Add("a\nb", "\x1f", "~ ", true, int64(0), int64(-5), int64(-1), "", "x", "", true)
	f.Fuzz(func(t *testing.T, server, incarnation, principal string, offline bool, since, lastSeen, interval int64, name, value, will string, hasWill bool) {
		s := record.Session{
			Server: server, Incarnation: incarnation, Principal: principal, Offline: offline, Since: since, LastSeen: lastSeen, Interval: interval,
		}
		if name != "" {
			s.Attributes = map[string]string{name: value, "other": name}
		}
		if hasWill {
			s.Will = []byte(will)
		}
		want, err := json.Marshal(s)
		if err != nil {
			t.Fatal(err)
		}
		if got := appendSessionJSON([]byte("before"), &s); string(got) != "before"+string(want) {
			t.Errorf("got  %s\nwant before%s", got, want)
		}
	})
}

// FuzzDecodeSessionFast compares the sessions that decodeSessionFast reads with those of encoding/json.
func FuzzDecodeSessionFast(f *testing.F) {
	for _, record := range []string{
		`{"server":"im/server-0","incarnation":"pid-1.2","principal":"alice","offline":true,"since":1700000000000,"lastSeen":5,"interval":60000}`,
		`{"server":"","incarnation":"","since":0,"interval":0}`,
		`{"server":"a\\","since":-1}`, `{"since":01}`, `{"since":99999999999999999999}`, `{"server":"\x7f"}`, `{}`, `{"server":"a"} `, `{"server":"a","since":`, `}`, `,"since":5}`,
	} {
		f.Add([]byte(record))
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
		{Server: "im/server-0", Incarnation: "pid-1.2", Principal: "alice", Since: 1_700_000_000_000, Interval: 60_000},
		{Server: "im/server-0", Incarnation: "pid-1.2", Offline: true, Since: 1_700_000_000_000, LastSeen: 1_699_999_999_000, Interval: 60_000},
	} {
		var got record.Session
		if !decodeSessionFast(appendSessionJSON(nil, &want), &got) || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
