package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// nextControllerDelay is how long a controller has for its answer before the next is asked too. It may be on a dead node.
const nextControllerDelay = 500 * time.Millisecond

// FetchTraffic has a controller ask the severers of some nodes for the current requests of their pods.
func (c *Client) FetchTraffic(ctx context.Context, in Installation, nodes []string) (byNode map[string]wire.NodeTraffic, err error) {
	ctx, cancel := context.WithTimeout(ctx, controllerQueryTimeout)
	defer cancel()
	controllers, err := in.findControllers(ctx, c)
	if err != nil {
		return nil, err
	}
	raw, err := firstAnswer(controllers, func(to controller) ([]byte, error) {
		return to.ask(ctx, wire.TrafficPath, url.Values{"nodes": {strings.Join(nodes, ",")}})
	})
	if err != nil {
		return nil, fmt.Errorf("no controller answers: %w", err)
	} else if json.Unmarshal(raw, &byNode) != nil {
		return nil, errUnreadable
	}
	return byNode, nil
}

// firstAnswer asks the controllers in turn, and returns the first answer. If all fail, it returns the first error.
func firstAnswer(controllers []controller, ask func(controller) ([]byte, error)) (_ []byte, failure error) {
	type result struct {
		raw []byte
		err error
	}
	results := make(chan result, len(controllers))
	for asked, failed := 0, 0; failed < len(controllers); {
		var askNext <-chan time.Time
		if asked < len(controllers) {
			go func(to controller) {
				raw, err := ask(to)
				results <- result{raw, err}
			}(controllers[asked])
			asked, askNext = asked+1, time.After(nextControllerDelay)
		}
		select {
		case <-askNext:
		case r := <-results:
			if r.err == nil {
				return r.raw, nil
			}
			failed, failure = failed+1, cmp.Or(failure, r.err)
		}
	}
	return nil, cmp.Or(failure, errors.New("there is no controller pod"))
}
