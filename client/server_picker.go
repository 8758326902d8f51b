package client

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// maxServerHints is the maximum number of server addresses that the client keeps from a list. Servers
	// send at most 16.
	maxServerHints = 64
	// maxRetryAfter caps how long a server can ask the client to wait before it reconnects.
	maxRetryAfter = 5 * time.Minute
	// defaultRetryAfter is how long the client waits before it retries a busy server that didn't specify a
	// delay.
	defaultRetryAfter = time.Second
)

// routingHints are a server's instructions on where to connect next.
type routingHints struct {
	// hasServerList is true if the server sent a list of servers, which replaces the previous list.
	hasServerList     bool
	servers           []wire.ServerHint
	redirectAddresses []string      // MQTT's Server Reference: try these first, in order
	retryAfter        time.Duration // how long to wait before reconnecting to this server; zero: no wait
}

// addressState records why and until when the client should not prefer a server address. Deadlines in the
// past have no effect.
type addressState struct {
	avoidUntil          time.Time // set when the client leaves this server
	lastConnectFailedAt time.Time // when the last attempt to connect failed
	deprioritizedUntil  time.Time
	retryNotBefore      time.Time // set when the server asks the client to wait
}

// serverPicker tracks all known servers and chooses the next one to dial. Dialing proceeds in rounds, and
// each round tries every address at most once.
type serverPicker struct {
	avoidDuration      time.Duration
	excludeAddress     func(string) bool
	bootstrapAddresses []string
	knownServers       []wire.ServerHint // the latest list received from a server, plus the servers that the client has left
	preferredAddresses []string          // addresses from a redirect, which are tried first
	stateByAddress     map[string]addressState
	triedThisRound     map[string]bool
	// Servers are also avoided by name, because an address can belong to a Service, and so to several
	// servers.
	namesByAddress   map[string]string
	avoidUntilByName map[string]time.Time
}

func newServerPicker(bootstrap []string, avoidFor time.Duration, exclude func(string) bool) serverPicker {
	return serverPicker{
		avoidDuration:      avoidFor,
		excludeAddress:     exclude,
		bootstrapAddresses: slices.Compact(slices.Sorted(slices.Values(bootstrap))),
		stateByAddress:     map[string]addressState{},
		triedThisRound:     map[string]bool{},
		namesByAddress:     map[string]string{}, avoidUntilByName: map[string]time.Time{},
	}
}

// applyHints records the routing hints from the server at address.
func (p *serverPicker) applyHints(now time.Time, address string, hints routingHints) {
	if hints.hasServerList {
		p.knownServers = nil
		for _, h := range hints.servers {
			known := slices.ContainsFunc(p.knownServers, func(k wire.ServerHint) bool { return k.Address == h.Address })
			if !known && len(p.knownServers) < maxServerHints && checkAddress(h.Address) == nil {
				p.knownServers = append(p.knownServers, h)
			}
		}
	}
	for _, a := range hints.redirectAddresses {
		if len(p.preferredAddresses) < maxServerHints && checkAddress(a) == nil {
			p.preferredAddresses = append(p.preferredAddresses, a)
		}
	}
	if hints.retryAfter > 0 {
		rec := p.stateByAddress[address]
		rec.retryNotBefore = now.Add(min(hints.retryAfter, maxRetryAfter))
		p.stateByAddress[address] = rec
	}
}

// stopAvoiding lets the client connect to the given addresses again. It is called when another server
// redirects the client to them, which shows that they have recovered.
func (p *serverPicker) stopAvoiding(addresses []string) {
	for _, a := range addresses {
		if rec, ok := p.stateByAddress[a]; ok {
			rec.avoidUntil = time.Time{}
			p.stateByAddress[a] = rec
		}
		delete(p.avoidUntilByName, p.namesByAddress[a])
	}
}

// shouldAvoid reports whether the client should close a new connection because it has reached a server that
// it left recently, and it knows the address of another server. This can happen if address belongs to a
// Service, in which case the next connection may reach a different server.
func (p *serverPicker) shouldAvoid(now time.Time, address, name string) bool {
	return name != "" && p.avoidUntilByName[name].After(now) &&
		slices.ContainsFunc(p.knownServers, func(h wire.ServerHint) bool { return h.Address != address && !p.isExcluded(h.Address) })
}

// allowRetry lets the client dial an address again although it has already tried it in the current round of
// dials.
func (p *serverPicker) allowRetry(address string) { delete(p.triedThisRound, address) }

// clearFailures forgets which addresses the client failed to connect to. It is called when the network, not
// the servers, probably caused the failures.
func (p *serverPicker) clearFailures() {
	for a, rec := range p.stateByAddress {
		rec.deprioritizedUntil = time.Time{}
		p.stateByAddress[a] = rec
	}
}

// markConnected records that a server has accepted the client.
func (p *serverPicker) markConnected(now time.Time, address, name string) {
	p.preferredAddresses = nil
	delete(p.stateByAddress, address)
	for a, rec := range p.stateByAddress { // remove expired entries
		if !rec.avoidUntil.After(now) && !rec.deprioritizedUntil.After(now) && !rec.retryNotBefore.After(now) {
			delete(p.stateByAddress, a)
		}
	}
	for n, until := range p.avoidUntilByName {
		if n == name || !until.After(now) {
			delete(p.avoidUntilByName, n)
		}
	}
	if len(p.namesByAddress) >= maxServerHints {
		clear(p.namesByAddress)
	}
	p.namesByAddress[address] = name
}

// markServerLeft records that the client has left a server, so that it avoids that server for a while. It
// also adds the server to knownServers, because the list that a server sends doesn't include the server
// itself.
func (p *serverPicker) markServerLeft(now time.Time, address, name string) {
	until := now.Add(p.avoidDuration)
	if name != "" {
		p.avoidUntilByName[name] = until
	}
	rec := p.stateByAddress[address]
	rec.avoidUntil = until
	p.stateByAddress[address] = rec
	if !slices.ContainsFunc(p.knownServers, func(h wire.ServerHint) bool { return h.Address == address }) {
		p.knownServers = append(p.knownServers, wire.ServerHint{Address: address, Load: 100})
	}
}

func (p *serverPicker) markFailed(now time.Time, address string) {
	rec := p.stateByAddress[address]
	rec.lastConnectFailedAt, rec.deprioritizedUntil = now, now.Add(p.avoidDuration)
	p.stateByAddress[address] = rec
}

// markBusy records that a server has no capacity for the client now.
func (p *serverPicker) markBusy(now time.Time, address string) {
	rec := p.stateByAddress[address]
	if !rec.retryNotBefore.After(now) {
		rec.retryNotBefore = now.Add(defaultRetryAfter)
	}
	p.stateByAddress[address] = rec
}

func (p *serverPicker) resetTriedAddresses() { clear(p.triedThisRound) }

// pickNext returns the next address to try, in this order: preferredAddresses, knownServers, Config.Servers,
// and addresses that failed recently, the oldest failure first. It returns servers that the client has left
// only if all others have failed, and none of them asked the client to wait. It returns false when the round
// is over.
func (p *serverPicker) pickNext(now time.Time, rnd *rand.Rand) (string, bool) {
	for len(p.preferredAddresses) > 0 {
		a := p.preferredAddresses[0]
		p.preferredAddresses = p.preferredAddresses[1:]
		rec := p.stateByAddress[a]
		if p.canTry(a) && !rec.avoidUntil.After(now) && !rec.retryNotBefore.After(now) {
			return p.markTried(a), true
		}
	}
	var listed, bootstrap []wire.ServerHint
	var failed, avoided []string
	hasBusyServer := false
	classify := func(h wire.ServerHint, fresh *[]wire.ServerHint) {
		switch rec := p.stateByAddress[h.Address]; {
		case p.isExcluded(h.Address):
		case rec.avoidUntil.After(now):
			if !p.triedThisRound[h.Address] && !rec.retryNotBefore.After(now) {
				avoided = append(avoided, h.Address)
			}
		case rec.retryNotBefore.After(now):
			hasBusyServer = true
		case p.triedThisRound[h.Address]:
		case rec.deprioritizedUntil.After(now):
			failed = append(failed, h.Address)
		default:
			*fresh = append(*fresh, h)
		}
	}
	for _, h := range p.knownServers {
		classify(h, &listed)
	}
	for _, a := range p.bootstrapAddresses {
		if !slices.ContainsFunc(p.knownServers, func(h wire.ServerHint) bool { return h.Address == a }) {
			classify(wire.ServerHint{Address: a}, &bootstrap)
		}
	}
	switch {
	case len(listed) > 0:
		return p.markTried(listed[pickByFreeCapacity(rnd, listed)].Address), true
	case len(bootstrap) > 0:
		return p.markTried(bootstrap[pickByFreeCapacity(rnd, bootstrap)].Address), true
	case len(failed) > 0:
		return p.markTried(slices.MinFunc(failed, func(a, b string) int {
			return p.stateByAddress[a].lastConnectFailedAt.Compare(p.stateByAddress[b].lastConnectFailedAt)
		})), true
	case len(avoided) > 0 && !hasBusyServer:
		return p.markTried(slices.MinFunc(avoided, func(a, b string) int {
			return p.stateByAddress[a].avoidUntil.Compare(p.stateByAddress[b].avoidUntil)
		})), true
	}
	return "", false
}

// nextDialRoundAt returns the earliest time at which the client may go through the servers again. The result
// is now, unless every server has asked the client to wait or is being avoided.
func (p *serverPicker) nextDialRoundAt(now time.Time) time.Time {
	var at time.Time
	isAvailable := func(a string) (open bool) {
		rec := p.stateByAddress[a]
		if p.isExcluded(a) {
			return false
		}
		until := rec.retryNotBefore
		if rec.avoidUntil.After(until) {
			until = rec.avoidUntil
		}
		if !until.After(now) {
			return true
		}
		if at.IsZero() || until.Before(at) {
			at = until
		}
		return false
	}
	hasBusyServer := false
	for a, rec := range p.stateByAddress {
		hasBusyServer = hasBusyServer || rec.retryNotBefore.After(now) && !rec.avoidUntil.After(now) && !p.isExcluded(a)
	}
	for _, h := range p.knownServers {
		if isAvailable(h.Address) {
			return now
		}
	}
	if slices.ContainsFunc(p.bootstrapAddresses, isAvailable) {
		return now
	}
	if !hasBusyServer || at.IsZero() {
		return now
	}
	return at
}

func (p *serverPicker) markTried(a string) string {
	p.triedThisRound[a] = true
	return a
}

func (p *serverPicker) canTry(a string) bool { return !p.triedThisRound[a] && !p.isExcluded(a) }
func (p *serverPicker) isExcluded(a string) bool {
	return p.excludeAddress != nil && p.excludeAddress(a)
}
