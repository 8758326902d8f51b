package server_test

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestAgentReportIsStoredBeforeAcknowledgement(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	agent := mustConnect(t, a.addr(), withClientID("n1:0"), withUserName("rollcall-system/nodes"), withToken("agent"), withKeepAlive(1))
	report := func(node string, seq int64, band wire.ProbeResult) (byte, error) {
		payload, err := json.Marshal(wire.AgentReport{
			Node: node, Zone: "z1", BootTime: 1, Seq: seq,
			Observations: map[string]wire.Observation{a.name: {Result: band, Since: time.Unix(1, 0)}},
		})
		if err != nil {
			t.Fatal(err)
		}
		ack, err := agent.Publish(ctx, &paho.Publish{Topic: wire.TopicReport, QoS: 1, Payload: payload})
		if ack == nil {
			t.Fatal(err)
		}
		return ack.ReasonCode, err
	}
	for seq, band := range []wire.ProbeResult{wire.ProbeOK, wire.ProbeSlow, wire.ProbeHung} {
		if code, err := report("n1", int64(seq+1), band); err != nil || code != 0 {
			t.Fatalf("report %d: %#x, %v", seq, code, err)
		}
		got := (<-a.store.WatchObservations(ctx)).Put[record.ObservationKey{Pod: a.name, Observer: "n1"}]
		if got.Result != band || got.Seq != int64(seq+1) {
			t.Errorf("the store has %+v after report %d was acknowledged", got, seq+1)
		}
	}
	if code, err := report("n2", 1, wire.ProbeOK); err == nil || code != 0x87 {
		t.Errorf("a report for another node: got code %#x and error %v, want not authorized", code, err)
	}
	if code, _ := agent.Publish(ctx, &paho.Publish{Topic: wire.TopicReport, QoS: 1, Payload: []byte("{")}); code.ReasonCode != 0x99 {
		t.Errorf("an invalid report: got code %#x, want payload format invalid", code.ReasonCode)
	}
}
