package client

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestOversizedDataFailsWithoutMove(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
		one.maxPacketSize = 4096
		s := newFakeNetwork(one, two).startClient(t, nil, addrA)
		s.expectEvent(Connected, addrA)
		// The packet has 24 bytes besides the report.
		if err := s.Report(t.Context(), make([]byte, 4096-24)); err != nil {
			t.Error(err)
		}
		for what, err := range map[string]error{
			"report": s.Report(t.Context(), make([]byte, 4096)),
			"beat":   s.Beat(t.Context(), fmt.Appendf(nil, `{"x":%q}`, strings.Repeat("x", 4096))),
		} {
			if !errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), "the maximum is 4096") {
				t.Errorf("%s: error %v", what, err)
			}
		}
		s.expectNoEventFor(time.Minute)
		s.mustClose()
	})
}

func TestAttributeLimitCountsEscapedJSON(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		s := newFakeNetwork(newFakeServer(addrA)).startClient(t, nil)
		s.expectEvent(Connected, addrA)
		for text, fits := range map[string]bool{"a": true, "\"": true, "ż": true, "<": false, "\x01": false, "\xff": false} {
			attributes := map[string]string{"x": strings.Repeat(text, 1000/len(text))}
			if err := s.SetAttributes(t.Context(), attributes); (err == nil) != fits {
				t.Errorf("1,000 bytes of %q: %v", text, err)
			}
			if err := (Config{Servers: []string{addrA}, Presence: "im/android", ClientID: "x", Attributes: attributes}).Validate(); (err == nil) != fits {
				t.Errorf("1,000 bytes of %q in the Config: %v", text, err)
			}
		}
		s.mustClose()
	})
}

func TestBeatDataRejectsReservedFields(t *testing.T) {
	for data, ok := range map[string]bool{
		"": true, "{}": true, `{"room":7}`: true,
		"7": false, "{": false, `{"interval":1000}`: false, `{"Attributes":{}}`: false, `{"room":7,"network":"cell"}`: false,
	} {
		if err := checkHeartbeatData([]byte(data)); (err == nil) != ok {
			t.Errorf("%s: %v", data, err)
		}
	}
}

func TestOldAttributesAreNotSentAgain(t *testing.T) {
	runInSynctest(t, func(t *testing.T) {
		one, two := newFakeServer(addrA, serverHint(addrB, 0)), newFakeServer(addrB)
		s := newFakeNetwork(one, two).startClient(t, func(c *Config) { c.Resend = 10 * time.Second }, addrA)
		s.expectEvent(Connected, addrA)
		if err := s.SetAttributes(t.Context(), map[string]string{"version": "1"}); err != nil {
			t.Error(err)
		}
		one.withLock(func() { one.ignorePackets = true })
		done := make(chan error, 1)
		go func() { done <- s.SetAttributes(t.Context(), map[string]string{"version": "2"}) }()
		s.expectEvent(Late, addrA)
		s.expectEvent(Late, addrA)
		s.expectEvent(Moved, addrB)
		if err := <-done; err != nil {
			t.Error(err)
		}
		s.expectNoEventFor(time.Second)
		two.mu.Lock()
		defer two.mu.Unlock()
		for _, p := range two.published {
			if strings.Contains(string(p.payload), `"1"`) {
				t.Errorf("the next server got the outdated publication %s", p.payload)
			}
		}
		go s.Close()
	})
}
