package presences

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Overrides are bounds of the heartbeat interval that depend on the network and region that a client reports.
type Overrides struct {
	// Min and Max apply to clients that match no Override.
	Min, Max time.Duration
	// All lists the overrides in order. The first one that matches a client's network and region applies.
	All []Override
}

// Override sets the bounds of the heartbeat interval for clients in one network, in one region, or in one
// combination of both.
type Override struct {
	Network, Region string        // an empty value matches every network or region
	Min, Max        time.Duration // if zero, Overrides.Min or Overrides.Max applies
}

// The server uses these network names when a client doesn't report a known network.
const (
	NetworkUnknown = "unknown" // for clients that report no network
	NetworkOther   = "other"   // for clients that report a network that Rollcall doesn't know
)

// At returns the rules for a client in a network and a region. An empty string means that the network or
// region is unknown.
func (p Presence) At(network, region string) Presence {
	p.Network = p.networkLabel(network)
	o := p.Overrides
	if o == nil {
		return p
	}
	p.MinInterval, p.MaxInterval = o.Min, o.Max
	for _, x := range o.All {
		if x.Network != "" && x.Network != network || x.Region != "" && x.Region != region {
			continue
		}
		if x.Min > 0 {
			p.MinInterval = x.Min
		}
		if x.Max > 0 {
			p.MaxInterval = x.Max
		}
		break
	}
	return p
}

// networkLabel maps a reported network to a bounded set of names, for metrics and advised intervals.
func (p Presence) networkLabel(network string) string {
	switch network {
	case "":
		return NetworkUnknown
	case wire.NetworkCell, wire.NetworkWiFi, wire.NetworkWired:
		return network
	}
	if p.Overrides != nil && slices.ContainsFunc(p.Overrides.All, func(o Override) bool { return o.Network == network }) {
		return network
	}
	return NetworkOther
}

// Anywhere returns a copy of p whose interval limits are valid in every network and region.
func (p Presence) Anywhere() Presence {
	o := p.Overrides
	if o == nil {
		return p
	}
	p.MinInterval, p.MaxInterval = o.Min, o.Max
	for _, x := range o.All {
		p.MinInterval = max(p.MinInterval, x.Min)
		if x.Max > 0 {
			p.MaxInterval = min(p.MaxInterval, x.Max)
		}
	}
	p.MinInterval = min(p.MinInterval, p.MaxInterval)
	return p
}
