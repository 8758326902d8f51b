package main

import (
	"bytes"
	"context"
	"encoding/gob"
	"io"
	"slices"
	"testing"
)

// endOfEvents is a reader that calls a function, and has no data.
type endOfEvents func()

func (end endOfEvents) Read([]byte) (int, error) {
	end()
	return 0, io.EOF
}

func TestReadingCiliumsEventsFindsPolicyDropsOrFails(t *testing.T) {
	newEvent := func(kind, reason, ipVersion byte) monitorEvent {
		ipHeader := []byte{0: ipVersion<<4 | 5, 12: 10, 0, 0, 7, 10, 0, 0, 8}
		return monitorEvent{Data: slices.Concat([]byte{kind, reason, 47: 0}, make([]byte, 14), ipHeader)}
	}
	drop := newEvent(1, 133, 4)
	for _, tt := range []struct {
		name                 string
		events               []monitorEvent
		endsEarly, wantError bool
		wantDrops            int
	}{
		{name: "two drops", events: []monitorEvent{drop, drop}, wantDrops: 2},
		{name: "another type, another reason, and IPv6", events: []monitorEvent{newEvent(4, 133, 4), newEvent(1, 132, 4), newEvent(1, 133, 6)}},
		{name: "short events after a drop", events: []monitorEvent{drop, {}, {Data: drop.Data[:2]}, {Data: drop.Data[:70]}}, wantDrops: 1},
		{name: "lost events", events: []monitorEvent{{Lost: 3}}, wantError: true},
		{name: "Cilium closes the socket", endsEarly: true, wantError: true},
	} {
		var stream bytes.Buffer
		encoder := gob.NewEncoder(&stream)
		for _, e := range tt.events {
			if err := encoder.Encode(e); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		var events io.Reader = &stream
		if !tt.endsEarly {
			events = io.MultiReader(events, endOfEvents(cancel))
		}
		drops, err := readPolicyDrops(ctx, events, "node1")
		cancel()
		if (err != nil) != tt.wantError || len(drops) != tt.wantDrops || len(drops) > 0 && drops[0].Src.String() != "10.0.0.7" {
			t.Errorf("%s: got %v and the error %v", tt.name, drops, err)
		}
	}
}
