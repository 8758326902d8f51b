package main

import (
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/controllers/explain"
)

func TestWhoNamesTheDevicesThatShareAClientID(t *testing.T) {
	text := formatSessions(&explain.Sessions{Client: "phone 1", Sessions: []explain.Session{
		{Presence: "im/ios"}, {Presence: "im/android", SharedBy: []string{"10.0.0.1:1", "10.0.0.2:2"}},
	}}, testNow)
	const want = "\n\nSeveral devices use the client ID \"phone 1\" in im/android and disconnect each other. They connect from 10.0.0.1:1 and 10.0.0.2:2. Give each device an ID of its own.\n"
	if !strings.HasSuffix(text, want) || strings.Count(text, "Several") != 1 {
		t.Errorf("%q", text)
	}
}
