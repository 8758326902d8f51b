package cluster

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestAControllerOnADeadNodeOnlyDelaysTheFigures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := errors.New("the severer doesn't answer")
		ask := func(c controllerPod) ([]byte, error) {
			switch c.name {
			case "dead":
				time.Sleep(severerQueryTimeout)
				return nil, errNoControllerAnswers
			case "cut off":
				return nil, refused
			}
			return []byte(c.name), nil
		}
		start := time.Now()
		raw, err := firstAnswer([]controllerPod{{name: "dead"}, {name: "cut off"}, {name: "good"}, {name: "unneeded"}}, ask)
		if string(raw) != "good" || time.Since(start) != nextControllerDelay {
			t.Errorf("got %q after %v: %v", raw, time.Since(start), err)
		}
		if _, err := firstAnswer([]controllerPod{{name: "dead"}, {name: "cut off"}}, ask); !errors.Is(err, refused) {
			t.Errorf("got %v, want the controller's own error", err)
		}
		if _, err := firstAnswer(nil, ask); !errors.Is(err, errNoControllerAnswers) {
			t.Errorf("without controllers: got %v", err)
		}
	})
}
