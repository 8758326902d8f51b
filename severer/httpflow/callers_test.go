package httpflow

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"
)

func getOf(target, headers string) string {
	return "GET " + target + " HTTP/1.1\r\nHost: web\r\n" + headers + "\r\n"
}

func TestUserCallersLeaveMonitorsOut(t *testing.T) {
	four := []string{getOf("/a", ""), getOf("/b", ""), getOf("/c", ""), getOf("/c?1", "")}
	for name, c := range map[string]struct {
		requests            []string
		isUser, isForwarded bool
	}{
		"a scraper repeats four targets": {requests: slices.Concat(four, four)},
		"a known monitor has a Cookie":   {requests: []string{getOf("/", "User-Agent: Prometheus/3\r\nCookie: a=b\r\n")}},
		"a fifth target":                 {requests: slices.Concat(four, []string{getOf("/c?2", "")}), isUser: true},
		"a write":                        {requests: []string{post + "\r\n"}, isUser: true},
		"a Cookie":                       {requests: []string{getOf("/", "cookie: a=b\r\n")}, isUser: true},
		"a forwarded request":            {requests: []string{getOf("/", "x-forwarded-proto: http\r\n")}, isUser: true, isForwarded: true},
	} {
		p := newTestPod()
		var want []Caller
		for _, r := range c.requests {
			if last := p.receives(r).answers(200).clientSends(FlagRST); c.isUser {
				want = []Caller{{last.key, c.isForwarded}}
			}
		}
		p.receives(four[0]) // a health check from the same address doesn't replace the user's connection
		if got := p.UserCallers(p.now); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
		if got := p.UserCallers(p.now.Add(UserWindow)); len(got) > 0 {
			t.Errorf("%s: got %v after the window", name, got)
		}
	}
}

func TestManyAddressesDoNotCrowdOutABusyOne(t *testing.T) {
	all, now, write := callers{}, time.Unix(1000, 0), Request{Kind: ForService, MayWrite: true}
	for i := range 4 * maxCallers {
		now = now.Add(time.Millisecond)
		all.note(testKey, write, now.Add(time.Microsecond))
		all.note(Key{testKey.Local, netip.MustParseAddrPort(fmt.Sprintf("[fd00::%x]:5000", i))}, write, now)
		if len(all) > maxCallers || all[testKey.Remote.Addr()] == nil {
			t.Fatalf("The table has %d addresses, and %v for the busy one", len(all), all[testKey.Remote.Addr()])
		}
	}
}
