package testapp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// findLimit is how long the client looks for the pod that is to hang. The Service may still be new to its node.
	findLimit = 10 * time.Second
	// waitLimit is how long the client waits for the hung pod, and answerLimit for any other answer.
	waitLimit, answerLimit = 25 * time.Second, 3 * time.Second
	// stopDelay gives the application time to stop, so that it doesn't read the next request.
	stopDelay     = 200 * time.Millisecond
	retryInterval = 50 * time.Millisecond
	// newConnections is how many connections must reach a working pod. If the Service still routed to all of three
	// pods, that would happen once in a thousand runs.
	newConnections = 17

	// MaxClientRuntime is more than the client needs after the hang, unless many answers are slow.
	MaxClientRuntime = waitLimit + 3*answerLimit
)

// Result is what the client has seen. The durations count from the hang, and are zero for what didn't happen.
type Result struct {
	HasHung     bool          `json:"hasHung"`
	ClosedAfter time.Duration `json:"closedAfter"`
	ServedAfter time.Duration `json:"servedAfter"`
	// IsStillOpen is true if the client has waited in vain for a reset.
	IsStillOpen bool `json:"isStillOpen,omitempty"`
	// IsHandedOver and IsCallRepeated are true if another pod has answered the POST or the gRPC call to the hung one.
	IsHandedOver   bool `json:"isHandedOver,omitempty"`
	IsCallRepeated bool `json:"isCallRepeated,omitempty"`
	// AddressAtHungPod and AddressAtReceiver are the client's address as these pods saw it. Both are empty without
	// a handover.
	AddressAtHungPod  string `json:"addressAtHungPod,omitempty"`
	AddressAtReceiver string `json:"addressAtReceiver,omitempty"`
	// Error is why the client has stopped early.
	Error string `json:"error,omitempty"`
}

// RunClient connects to the pod victim through its Service three times, and makes it hang. It then sends a POST,
// a gRPC call, and a request that only a reset can end. With or without that reset, it then checks that new
// connections reach another pod.
func RunClient(ctx context.Context, dial DialFunc, openGRPC func(DialFunc) (Channel, error), victim string) (r Result) {
	c := client{dial: dial, victim: victim}
	if err := c.run(ctx, openGRPC, &r); err != nil {
		r.Error = err.Error()
	}
	for _, channel := range c.opened {
		_ = channel.Close() // the result is complete
	}
	return r
}

type client struct {
	dial   DialFunc
	victim string
	opened []Channel
}

func (c *client) run(ctx context.Context, openGRPC func(DialFunc) (Channel, error), r *Result) error {
	posts, upgrades := newHTTPChannel(c.dial), newHTTPChannel(c.dial)
	upgrades.asksForUpgrade = true
	for _, open := range []func() (Channel, error){
		func() (Channel, error) { return posts, nil }, func() (Channel, error) { return upgrades, nil }, func() (Channel, error) { return openGRPC(c.dial) },
	} {
		if err := c.connectToVictim(ctx, open); err != nil {
			return err
		}
	}
	if _, err := within(ctx, answerLimit, func(ctx context.Context) (string, error) { return posts.post(ctx, hangPath) }); err != nil {
		return err
	}
	hungAt, seenAs := time.Now(), posts.seenAs
	r.HasHung = true
	if err := timing.Sleep(ctx, stopDelay); err != nil {
		return err
	}
	ends := c.askVictim(ctx)
	post, upgrade, call := ends[0], ends[1], ends[2]
	r.IsHandedOver, r.IsCallRepeated = post.err == nil, call.err == nil
	if r.IsHandedOver {
		r.AddressAtHungPod, r.AddressAtReceiver = seenAs, posts.seenAs
	}
	switch {
	case post.podName == c.victim, upgrade.err == nil:
		return errors.New("the server hasn't stopped")
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(upgrade.err, context.DeadlineExceeded):
		r.IsStillOpen = true
	default:
		r.ClosedAfter = upgrade.at.Sub(hungAt)
	}
	servedAt, err := tryNewConnections(ctx, posts)
	if err != nil {
		return err
	}
	if r.IsHandedOver {
		servedAt = post.at
	}
	r.ServedAfter = servedAt.Sub(hungAt)
	return nil
}

// connectToVictim opens channels until one reaches the victim, and adds that to c.opened.
func (c *client) connectToVictim(ctx context.Context, open func() (Channel, error)) error {
	for deadline := time.Now().Add(findLimit); ; {
		channel, err := open()
		if err != nil {
			return err
		}
		name, err := within(ctx, answerLimit, channel.Call)
		if name == c.victim {
			c.opened = append(c.opened, channel)
			return nil
		}
		_ = channel.Close() // it has only been tried
		if time.Now().After(deadline) || timing.Sleep(ctx, retryInterval) != nil {
			return cmp.Or(err, fmt.Errorf("only %s answers, and never %s", name, c.victim))
		}
	}
}

// requestEnd says how and when a request has ended.
type requestEnd struct {
	podName string
	err     error
	at      time.Time
}

// askVictim sends a request on each opened channel at the same time.
func (c *client) askVictim(ctx context.Context) []requestEnd {
	ends := make([]requestEnd, len(c.opened))
	var all sync.WaitGroup
	for i, channel := range c.opened {
		all.Go(func() {
			podName, err := within(ctx, waitLimit, channel.Call)
			ends[i] = requestEnd{podName, err, time.Now()}
		})
	}
	all.Wait()
	return ends
}

// tryNewConnections returns the time of the first answer. An answer through a handover shows that the Service still
// routes to the hung pod.
func tryNewConnections(ctx context.Context, posts *httpChannel) (firstAnswerAt time.Time, err error) {
	for i := range newConnections {
		posts.CloseIdleConnections()
		if _, err = within(ctx, answerLimit, posts.Call); err == nil && posts.wasHandedOver {
			err = errors.New("its request had to be handed over")
		}
		if err != nil {
			return firstAnswerAt, fmt.Errorf("connection %d of %d: %w", i+1, newConnections, err)
		}
		firstAnswerAt = timing.Earliest(firstAnswerAt, time.Now())
	}
	return firstAnswerAt, nil
}

func within(ctx context.Context, limit time.Duration, call func(context.Context) (string, error)) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return call(ctx)
}
