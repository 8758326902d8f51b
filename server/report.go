package server

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/refusals"
)

const (
	// reportWithin limits the time for writing a report to the store.
	reportWithin = 5 * time.Second
	// maxReporters is how many agents may have reports written at the same time.
	maxReporters = 256
)

// reports are an agent's reports that wait to be written, one after the other.
type reports struct {
	mu      sync.Mutex
	waiting []reported
	running bool
}

type reported struct {
	publish mqtt.Publish
	report  wire.AgentReport
}

// report handles an agent's report. It is acknowledged once it is in the store.
func (p *peer) report(pub mqtt.Publish) {
	if !p.rights.Has(auth.Report) {
		p.acknowledge(pub, &refusal{why: refusals.Unauthorized, reason: mqtt.NotAuthorized, detail: "no right to report"})
		return
	}
	var r wire.AgentReport
	if err := json.Unmarshal(pub.Payload, &r); err != nil || r.Node == "" {
		p.acknowledge(pub, &refusal{why: refusals.Payload, reason: mqtt.PayloadFormatInvalid, detail: "not a report"})
		return
	}
	if node := p.key().Client; node != r.Node && !strings.HasPrefix(node, r.Node+":") {
		p.acknowledge(pub, &refusal{why: refusals.Unauthorized, reason: mqtt.NotAuthorized, detail: "a report on behalf of another node"})
		return
	}
	pub.Payload = nil // its memory is reused for the next read
	q := &p.extra().reports
	q.mu.Lock()
	defer q.mu.Unlock()
	start := !q.running
	if len(q.waiting) >= receiveMaximum || start && p.s.reporters.Add(1) > maxReporters {
		if start {
			p.s.reporters.Add(-1)
		}
		p.acknowledge(pub, &refusal{why: refusals.Busy, reason: mqtt.QuotaExceeded, detail: "too many reports are being written: send it again"})
		return
	}
	q.waiting = append(q.waiting, reported{pub, r})
	if start {
		q.running = true
		p.s.background.Go(func() { p.writeReports(q) })
	}
}

// writeReports writes reports until none is left.
func (p *peer) writeReports(q *reports) {
	defer p.s.reporters.Add(-1)
	for {
		q.mu.Lock()
		if len(q.waiting) == 0 || p.leaving.Load() {
			q.running, q.waiting = false, nil
			q.mu.Unlock()
			return
		}
		next := q.waiting[0]
		q.waiting = q.waiting[1:]
		q.mu.Unlock()

		ctx, cancel := context.WithTimeout(p.s.ctx(), reportWithin)
		err := p.s.cfg.Store.PutReport(ctx, next.report)
		cancel()
		if err != nil {
			p.s.log.Warn("Report could not be written", "node", next.report.Node, "error", err)
		}
		p.written(next.publish, err)
	}
}

// written acknowledges a report. If it couldn't be written, a client of version 3.1.1 is
// disconnected instead, and sends it again after it has reconnected.
func (p *peer) written(pub mqtt.Publish, err error) {
	a := mqtt.Puback{PacketID: pub.PacketID}
	if err != nil {
		p.s.refusals.Count(refusals.Store)
		if p.version != mqtt.V5 {
			p.bye(nil)
			return
		}
		a.Reason = mqtt.UnspecifiedError
	}
	if pub.QoS > 0 {
		p.deliver(a.Append(nil, p.version, p.limit), false)
	}
}
