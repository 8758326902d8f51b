package services

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/outcomes"
	"github.com/rollcall-dev/rollcall/internal/severer/outcomes/outcomestest"
)

func TestTheModelCountsAsTheKernelsProgramDoes(t *testing.T) {
	client := netip.AddrPortFrom(addressOf(clientNetwork, 0), 40000)
	for _, trace := range outcomestest.Turns() {
		model, now := newTap(outcomes.Target{}), time.Duration(0)
		for _, step := range trace.Steps {
			switch now += step.After; step.Event {
			case outcomestest.Accept:
				model.onAccept(now, client)
			case outcomestest.ClientSends:
				model.onClientData(now, client, len(step.Data))
			case outcomestest.ServerSends:
				status := 0
				fmt.Sscanf(step.Data, "HTTP/1.1 %d", &status)
				model.onServerData(now, client, status)
			case outcomestest.ClientCloses:
				model.onClientEnd(now, client)
			case outcomestest.ServerCloses:
				model.onServerEnd(now, client)
			}
		}
		if got := outcomestest.ResultOf(&model.counts); got != trace.Want {
			t.Errorf("%s: got %+v, want %+v", trace.Name, got, trace.Want)
		}
	}
}
