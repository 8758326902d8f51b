package presence

import (
	"testing"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestMovingClientCountsAsOneMember(t *testing.T) {
	for _, c := range []struct {
		name           string
		before         int32
		online, lost   int32
		moved          int
		members, alive int32
	}{
		{"no client moves", 600, 618, 0, 0, 618, 618},
		{"two servers count the same clients", 600, 618, 0, 100, 600, 600},
		{"more clients are online than before", 600, 700, 0, 30, 670, 670},
		{"some clients have left", 600, 590, 0, 100, 590, 590},
		{"some clients haven't reconnected yet", 600, 520, 90, 100, 600, 510},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := subtractDoubleCounted(v1alpha1.PresenceCounts{Members: c.online + c.lost, Alive: c.online, Suspect: c.lost}, c.before, c.moved)
			if got.Members != c.members || got.Alive != c.alive || got.Suspect != c.lost {
				t.Errorf("got counts %+v, want %d members, %d of them alive", got, c.members, c.alive)
			}
		})
	}
}
