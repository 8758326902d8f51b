package cluster

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestAControllerOnADeadNodeOnlyDelaysTheFigures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := errors.New("the severer doesn't answer")
		ask := func(c controller) ([]byte, error) {
			switch c.pod {
			case "dead":
				time.Sleep(controllerQueryTimeout)
				return nil, context.DeadlineExceeded
			case "cut off":
				return nil, refused
			}
			return []byte(c.pod), nil
		}
		start := time.Now()
		raw, err := firstAnswer([]controller{{pod: "dead"}, {pod: "cut off"}, {pod: "good"}, {pod: "unneeded"}}, ask)
		if string(raw) != "good" || time.Since(start) != nextControllerDelay {
			t.Errorf("got %q after %v: %v", raw, time.Since(start), err)
		}
		if _, err := firstAnswer([]controller{{pod: "dead"}, {pod: "cut off"}}, ask); !errors.Is(err, refused) {
			t.Errorf("got %v, want the controller's own error", err)
		}
		if _, err := firstAnswer(nil, ask); err == nil {
			t.Errorf("without controllers: got %v", err)
		}
	})
}
