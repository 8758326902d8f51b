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
	// maxConcurrentReportWriters limits how many goroutines write agent reports to the store at once. Each
	// agent uses at most one.
	maxConcurrentReportWriters = 256
)

// agentReportQueue holds one agent's reports, in order, until they are written to the store.
type agentReportQueue struct {
	mu              sync.Mutex
	pending         []pendingReport
	isWriterRunning bool
}

type pendingReport struct {
	publish mqtt.Publish
	report  wire.AgentReport
}

// handleAgentReport queues a node agent's report for writing. The report is acknowledged after it has been
// written to the store.
func (p *clientPeer) handleAgentReport(pub mqtt.Publish) {
	if !p.rights.Has(auth.Report) {
		p.acknowledgePublish(pub, &refusal{cause: refusals.Unauthorized, reasonCode: mqtt.NotAuthorized, detail: "no right to report"})
		return
	}
	var r wire.AgentReport
	if err := json.Unmarshal(pub.Payload, &r); err != nil || r.Node == "" {
		p.acknowledgePublish(pub, &refusal{cause: refusals.Payload, reasonCode: mqtt.PayloadFormatInvalid, detail: "not a report"})
		return
	}
	if node := p.sessionKey().Client; node != r.Node && !strings.HasPrefix(node, r.Node+":") {
		p.acknowledgePublish(pub, &refusal{cause: refusals.Unauthorized, reasonCode: mqtt.NotAuthorized, detail: "a report on behalf of another node"})
		return
	}
	pub.Payload = nil // the read buffer is reused for the next read
	q := &p.ensureOptionalState().agentReports
	q.mu.Lock()
	defer q.mu.Unlock()
	start := !q.isWriterRunning
	if len(q.pending) >= maxUnackedClientPublishes || start && p.server.activeReportWriters.Add(1) > maxConcurrentReportWriters {
		if start {
			p.server.activeReportWriters.Add(-1)
		}
		p.acknowledgePublish(pub, &refusal{cause: refusals.Busy, reasonCode: mqtt.QuotaExceeded, detail: "too many reports are being written: send it again"})
		return
	}
	q.pending = append(q.pending, pendingReport{pub, r})
	if start {
		q.isWriterRunning = true
		p.server.backgroundTasks.Go(func() { p.writeAgentReports(q) })
	}
}

// writeAgentReports writes an agent's queued reports to the store, until the queue is empty or the connection
// closes.
func (p *clientPeer) writeAgentReports(q *agentReportQueue) {
	defer p.server.activeReportWriters.Add(-1)
	for {
		q.mu.Lock()
		if len(q.pending) == 0 || p.isClosing.Load() {
			q.isWriterRunning, q.pending = false, nil
			q.mu.Unlock()
			return
		}
		next := q.pending[0]
		q.pending = q.pending[1:]
		q.mu.Unlock()

		ctx, cancel := context.WithTimeout(p.server.serverContext(), reportWriteTimeout)
		err := p.server.cfg.Store.PutAgentReport(ctx, next.report)
		cancel()
		if err != nil {
			p.server.log.Warn("Report could not be written", "node", next.report.Node, "error", err)
		}
		p.acknowledgeAgentReport(next.publish, err)
	}
}

// acknowledgeAgentReport sends the PUBACK for an agent's report. If the report couldn't be stored and the
// agent uses MQTT 3.1.1, which has no error codes, the agent is disconnected instead. It then reconnects and
// resends the report.
func (p *clientPeer) acknowledgeAgentReport(pub mqtt.Publish, err error) {
	a := mqtt.Puback{PacketID: pub.PacketID}
	if err != nil {
		p.server.refusalLog.Count(refusals.Store)
		if p.mqttVersion != mqtt.V5 {
			p.sendAndClose(nil)
			return
		}
		a.Reason = mqtt.UnspecifiedError
	}
	if pub.QoS > 0 {
		p.write(a.Append(nil, p.mqttVersion, p.maxOutgoingPacketBytes), false)
	}
}
