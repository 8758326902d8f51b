package refusals

import (
	"fmt"
	"log/slog"
	"testing"
	"time"
)

func TestRefusalWarningsAreRateLimited(t *testing.T) {
	l := New(slog.New(slog.DiscardHandler), nil)
	now := time.Now()
	logged := 0
	for i := range 100 {
		for range 3 {
			if _, ok := l.allowWarning(now, warningKey{Credentials, fmt.Sprint(i)}); ok {
				logged++
			}
		}
	}
	if logged != maxWarningsPerPeriod {
		t.Errorf("%d warnings were logged at once, want %d", logged, maxWarningsPerPeriod)
	}
	if omitted, ok := l.allowWarning(now.Add(warningRateLimitPeriod), warningKey{Credentials, "0"}); !ok || omitted != 3*(100-maxWarningsPerPeriod) {
		t.Errorf("a minute later: logged %v with %d omitted warnings, want true with the others", ok, omitted)
	}
	if _, ok := l.allowWarning(now, warningKey{Presence, "0"}); !ok {
		t.Error("a warning with another reason isn't logged")
	}
}
