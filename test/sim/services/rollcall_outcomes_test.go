package services

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/outcomes/outcomestest"
)

func TestTheModelCountsAsTheKernelsProgramDoes(t *testing.T) {
	for _, trace := range outcomestest.Turns() {
		if got := outcomestest.ResultOf(&runTrace(trace.Steps).counts); got != trace.Want {
			t.Errorf("%s: got %+v, want %+v", trace.Name, got, trace.Want)
		}
	}
	for _, trace := range outcomestest.Times() {
		if err := trace.Check(&runTrace(trace.Steps).counts); err != nil {
			t.Error(err)
		}
	}
	for _, trace := range outcomestest.Waits() {
		if waits, _ := runTrace(trace.Steps).Waits(appPort); outcomestest.WaitResultOf(waits) != trace.Want {
			t.Errorf("%s: got %+v, want %+v", trace.Name, waits, trace.Want)
		}
	}
}

func TestTheModelHasTheConstantsOfTheProduct(t *testing.T) {
	for _, c := range []struct{ file, definition string }{
		{"count.h", fmt.Sprintf("#define MIN_TIMEOUT (%d * MILLISECOND)\n", minTimeout.Milliseconds())},
		{"turns.h", fmt.Sprintf("#define BURST_TIME (%d * MILLISECOND)\n", burstTime.Milliseconds())},
		{"turns.h", fmt.Sprintf("#define SHORT_SIZE %d\n", shortSize)},
		{"sessions.h", fmt.Sprintf("#define PROMPT_TIME (%d * MILLISECOND)\n", promptTime.Milliseconds())},
		{"sessions.h", fmt.Sprintf("#define LATE_TIME (%d * MILLISECOND)\n", policy.LateSessionWait.Milliseconds())},
		{"sessions.h", fmt.Sprintf("#define MIN_PROMPT_ANSWERS %d\n", minPromptAnswers)},
		{"sessions.h", fmt.Sprintf("#define SIZE_TOLERANCE %d\n", sizeTolerance)},
	} {
		if source, err := os.ReadFile("../../../severer/outcomes/bpf/" + c.file); !strings.Contains(string(source), c.definition) {
			t.Errorf("%s lacks %q (error: %v)", c.file, c.definition, err)
		}
	}
	if defaultDeadline != policy.DefaultDeadline || longestStall != policy.DefaultRunningLimit {
		t.Error("the score has other deadlines than package policy")
	}
}

func runTrace(steps []outcomestest.Step) *tap {
	client, now := netip.AddrPortFrom(addressOf(clientNetwork, 0), 40000), time.Duration(0)
	model := newTap(outcomes.Target{}, &now)
	for _, step := range steps {
		switch now += step.After; step.Event {
		case outcomestest.Accept:
			model.onAccept(now, client)
		case outcomestest.ClientSends:
			model.onClientData(now, client, len(step.Data))
		case outcomestest.AppSends:
			for message := range strings.SplitSeq(strings.TrimSpace(step.Data), "\r\n\r\n") {
				status := 0
				fmt.Sscanf(message, "HTTP/1.1 %d", &status)
				model.onApplicationData(now, client, status)
			}
		case outcomestest.ClientCloses:
			model.onClientEnd(now, client)
		case outcomestest.AppCloses:
			model.onApplicationEnd(now, client)
		}
	}
	return model
}
