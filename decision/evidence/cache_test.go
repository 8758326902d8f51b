package evidence

import (
	"reflect"
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/internal/wire/wiretest"
)

func TestEachFieldOfAnObservationBecomesEvidenceOrIsIgnored(t *testing.T) {
	const server, node = "shop/web-0", "node-a"
	ignored := []string{"Since", "Address"} // no verdict depends on them
	evidenceFrom := func(o wire.Observation) []any {
		cache, clock := newTestCache()
		cache.UpdateObservations(clock.now, record.WatchUpdate[record.ObservationKey, record.Observation]{
			Put: map[record.ObservationKey]record.Observation{
				{Pod: server, Observer: node}:                          {Observation: o},
				{Pod: server, Observer: wire.KernelObserverName(node)}: {Observation: o},
			},
		})
		return []any{
			cache.Observations(clock.now, server, []verdict.Observer{{Name: node}}, assumeServerNotFailing),
			cache.KernelReport(clock.now, server, node, o.Incarnation),
		}
	}
	base := wire.Observation{Connections: new(int)} // some fields count only if the connections are counted
	for field, changed := range wiretest.ChangeEachField(t, base) {
		switch isCopied, isIgnored := !reflect.DeepEqual(evidenceFrom(base), evidenceFrom(changed)), slices.Contains(ignored, field); {
		case !isCopied && !isIgnored:
			t.Errorf("neither Observations nor KernelReport copies %s, and it isn't listed as ignored", field)
		case isCopied && isIgnored:
			t.Errorf("%s is copied, but listed as ignored", field)
		}
	}
}
