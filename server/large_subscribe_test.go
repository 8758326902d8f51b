package server

import (
	"bytes"
	"log/slog"
	"slices"
	"testing"

	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/transport"
)

type closableLink struct{ countingLink }

func (*closableLink) WebSocket() bool { return false }
func (*closableLink) Finish()         {}

func TestServerBuffersFewLargeSubscribes(t *testing.T) {
	t.Parallel()
	var packet bytes.Buffer
	if _, err := (&packets.Unsubscribe{PacketID: 1, Topics: slices.Repeat([]string{"some/topic"}, 10_000), Properties: &packets.Properties{}}).WriteTo(&packet); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		others int64
		end    func(*clientPeer)
	}{
		"completes":  {maxLargeSubscribes - 1, func(p *clientPeer) { p.Feed(packet.Bytes(), transport.ReadInfo{}) }},
		"hangs up":   {maxLargeSubscribes - 1, (*clientPeer).Gone},
		"is refused": {maxLargeSubscribes, (*clientPeer).Gone},
	} {
		p, _ := newConnectedPeer(t)
		p.link, p.rights, p.presenceRules = &closableLink{}, auth.Watch, &presences.Presence{}
		p.server.log = slog.New(slog.DiscardHandler)
		p.server.refusalLog = refusals.New(p.server.log, nil)
		p.server.largeSubscribes.Store(c.others)
		for _, n := range []int{maxSubscribeBytes, maxSubscribeBytes + 1, packet.Len() - 1} {
			want := n == maxSubscribeBytes || c.others < maxLargeSubscribes
			if _, ok := p.Feed(packet.Bytes()[:n], transport.ReadInfo{}); ok != want {
				t.Errorf("%s: the connection goes on after %d bytes: %t, want %t", name, n, ok, want)
			}
		}
		c.end(p)
		if got := p.server.largeSubscribes.Load(); got != c.others {
			t.Errorf("%s: %d slots are taken, want %d", name, got, c.others)
		}
	}
}

type emptyPresences struct{}

func (emptyPresences) Lookup(string, string) (presences.Presence, bool) {
	return presences.Presence{}, false
}

func TestUnauthorizedFiltersShareOneRefusal(t *testing.T) {
	t.Parallel()
	p, _ := newConnectedPeer(t)
	p.server.cfg.Presences = emptyPresences{}
	_, refused := p.checkFilters([]mqtt.TopicFilter{{Topic: wire.PresenceTopic("im", "a", "c")}, {Topic: wire.PresenceTopic("im", "b", "c")}})
	if refused[0] == nil || refused[0] != refused[1] {
		t.Errorf("got %v, want the same refusal twice", refused)
	}
}

func TestARefusedFilterSaysWhatIsWrong(t *testing.T) {
	t.Parallel()
	p, _ := newConnectedPeer(t)
	for topic, want := range map[string]*refusal{
		"$rollcall/users/im/web/ann@example.com":  invalidNameRefusal,
		"$rollcall/users/im/web/j%c3%a4ger":       invalidNameRefusal,
		"$rollcall/presence/im/web/ann%2Eexample": invalidNameRefusal,
		"$rollcall/presence/im/web/ann/web":       invalidFilterRefusal,
		"$rollcall/presence/im/web":               invalidFilterRefusal,
		"chat":                                    invalidFilterRefusal,
	} {
		if _, refused := p.checkFilters([]mqtt.TopicFilter{{Topic: topic}}); refused[0] != want {
			t.Errorf("%s: got %+v, want %+v", topic, refused[0], want)
		}
	}
}
