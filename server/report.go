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
	// reportWriteTimeout limits the time for writing a report to the store.
	reportWriteTimeout = 5 * time.Second
	// maxReportWriters is how many agents may have reports written at the same time.
	maxReportWriters = 256
)

// reportQueue holds the reports of one agent that wait to be written, in order.
type reportQueue struct {
	mu        sync.Mutex
	pending   []pendingReport
	hasWriter bool
}

type pendingReport struct {
	publish mqtt.Publish
	report  wire.AgentReport
}

// handleReport handles an agent's report. It is acknowledged once it is in the store.
func (p *clientPeer) handleReport(pub mqtt.Publish) {
	if !p.rights.Has(auth.Report) {
		p.answerPublish(pub, &refusal{cause: refusals.Unauthorized, reasonCode: mqtt.NotAuthorized, detail: "no right to report"})
		return
	}
	var r wire.AgentReport
	if err := json.Unmarshal(pub.Payload, &r); err != nil || r.Node == "" {
		p.answerPublish(pub, &refusal{cause: refusals.Payload, reasonCode: mqtt.PayloadFormatInvalid, detail: "not a report"})
		return
	}
	if node := p.sessionKey().Client; node != r.Node && !strings.HasPrefix(node, r.Node+":") {
		p.answerPublish(pub, &refusal{cause: refusals.Unauthorized, reasonCode: mqtt.NotAuthorized, detail: "a report on behalf of another node"})
		return
	}
	pub.Payload = nil // the read buffer is reused for the next read
	q := &p.ensureExtras().reports
	q.mu.Lock()
	defer q.mu.Unlock()
	start := !q.hasWriter
	if len(q.pending) >= receiveMaximum || start && p.server.reportWriters.Add(1) > maxReportWriters {
		if start {
			p.server.reportWriters.Add(-1)
		}
		p.answerPublish(pub, &refusal{cause: refusals.Busy, reasonCode: mqtt.QuotaExceeded, detail: "too many reports are being written: send it again"})
		return
	}
	q.pending = append(q.pending, pendingReport{pub, r})
	if start {
		q.hasWriter = true
		p.server.backgroundTasks.Go(func() { p.writeReports(q) })
	}
}

// writeReports writes an agent's queued reports to the store, until the queue is empty or the connection
// closes.
func (p *clientPeer) writeReports(q *reportQueue) {
	defer p.server.reportWriters.Add(-1)
	for {
		q.mu.Lock()
		if len(q.pending) == 0 || p.isClosing.Load() {
			q.hasWriter, q.pending = false, nil
			q.mu.Unlock()
			return
		}
		next := q.pending[0]
		q.pending = q.pending[1:]
		q.mu.Unlock()

		ctx, cancel := context.WithTimeout(p.server.serverContext(), reportWriteTimeout)
		err := p.server.cfg.Store.PutReport(ctx, next.report)
		cancel()
		if err != nil {
			p.server.log.Warn("Report could not be written", "node", next.report.Node, "error", err)
		}
		p.acknowledgeReport(next.publish, err)
	}
}

// acknowledgeReport acknowledges a report. If it couldn't be written, a client of version 3.1.1 is
// disconnected instead, and sends it again after it has reconnected.
func (p *clientPeer) acknowledgeReport(pub mqtt.Publish, err error) {
	a := mqtt.Puback{PacketID: pub.PacketID}
	if err != nil {
		p.server.refusals.Count(refusals.Store)
		if p.version != mqtt.V5 {
			p.sendAndClose(nil)
			return
		}
		a.Reason = mqtt.UnspecifiedError
	}
	if pub.QoS > 0 {
		p.write(a.Append(nil, p.version, p.maxOutgoingBytes), false)
	}
}
