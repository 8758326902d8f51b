package report

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
)

func TestWhoNamesTheDevicesThatShareAClientID(t *testing.T) {
	text := FormatSessions(&explain.Sessions{Client: "phone 1", Sessions: []explain.Session{
		{Presence: "im/ios"}, {Presence: "im/android", SharedBy: []string{"10.0.0.1:1", "10.0.0.2:2"}},
	}}, plugintest.Now)
	const want = "\n\nSeveral devices use the client ID \"phone 1\" in im/android and disconnect each other. They connect from 10.0.0.1:1 and 10.0.0.2:2. Give each device an ID of its own.\n"
	if !strings.HasSuffix(text, want) || strings.Count(text, "Several") != 1 {
		t.Errorf("%q", text)
	}
}

func TestWhoSaysThatAClientIsADeviceOfAnotherUser(t *testing.T) {
	text := FormatSessions(&explain.Sessions{Client: "alice.smith", Sessions: []explain.Session{
		{Presence: "im/android", User: "alice.smith"}, {Presence: "im/ios", User: "alice"}, {Presence: "im/gateway"},
	}}, plugintest.Now)
	const want = "\n\nThe client \"alice.smith\" in im/ios is a device of user alice.\n"
	if !strings.HasSuffix(text, want) || strings.Count(text, "a device of") != 1 {
		t.Errorf("%q", text)
	}
}

func TestWhoOutputMatchesGoldenFile(t *testing.T) {
	every := metav1.Duration{Duration: 4*time.Minute + 30*time.Second}
	plugintest.CheckGolden(t, "who", FormatSessions(&explain.Sessions{Sessions: []explain.Session{
		{Presence: "im/android", Server: "im/server-1", Online: true, ServerState: "Alive", Since: plugintest.Ago(50 * time.Minute), Interval: every},
		{Presence: "im/desktop", Server: "im/server-2", Online: true, ServerState: "Overloaded", Since: plugintest.Ago(3 * time.Hour), Interval: every},
		{Presence: "im/ios", Server: "im/server-9", Since: plugintest.Ago(2 * time.Hour), LastSeen: plugintest.Ago(123 * time.Minute), Interval: every},
	}}, plugintest.Now))
}
