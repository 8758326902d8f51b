package handover

import (
	"context"
	"net"
	"net/netip"
	"testing"
)

// takenEarly has the ways in which the severer takes a connection before it has a receiver for its request.
var takenEarly = map[string]func(*script) (client peer){
	"from the accept queue": func(s *script) peer {
		silent := s.connect(podAddressIPv6)
		s.connect(podAddress).send(post)
		s.handOver(post)
		return silent
	},
	"in a drain": func(s *script) peer {
		idle, _ := s.keptAlive(podAddressIPv6)
		s.holdOne()
		return idle
	},
}

func TestATakenRequestGoesToItsReceiver(t *testing.T) {
	for name, take := range takenEarly {
		t.Run(name, func(t *testing.T) {
			s := newScript(t)
			client := take(s)
			client.send(post)
			s.receiveRequest(post).send(answer)
			client.expect(closedAnswer)
		})
	}
}

func TestADequeuerWithAnOldSurveyLeavesATakenRequestAlone(t *testing.T) {
	s := newScript(t)
	silent := s.connect(podAddressIPv6)
	s.connect(podAddress).send(post)
	p, _ := s.node.findPod(podUID)
	var old []*queue
	s.await("a queue with a request", func() bool {
		var err error
		_, old, err = p.survey(s.Context(), s.order)
		s.must(err)
		return len(old) == 1 && len(old[0].cookies) == 2
	})
	s.handOver(post)
	isIdle := func() bool { return !p.isDequeuing.Load() }
	s.await("the end of the first dequeuer", isIdle)
	p.roundMu.Lock()
	p.startDequeuer(s.order, old)
	p.roundMu.Unlock()
	s.await("the end of the second dequeuer", isIdle)
	silent.send(post)
	s.receiveRequest(post).send(answer)
	silent.expect(closedAnswer)
}

func TestATakenRequestThatCannotMoveReturnsToItsPod(t *testing.T) {
	for name, take := range takenEarly {
		for reason, request := range map[string]string{"no receiver": post, "a pinned caller": post, "a probe": probe} {
			t.Run(name+", "+reason, func(t *testing.T) {
				s := newScript(t)
				if reason == "a pinned caller" {
					s.pinIPv6()
				}
				client := take(s)
				if reason == "no receiver" {
					s.receivers.Close()
				}
				client.send(request)
				s.acceptFrom(client, request).send(answer)
				client.expect(closedAnswer)
			})
		}
	}
}

func TestAHeldConnectionWithAnotherProtocolReturnsToItsPod(t *testing.T) {
	s := newScript(t)
	s.order.Dial = func(ctx context.Context, client netip.Addr, port uint16) (*net.TCPConn, error) {
		if client != netip.MustParseAddr("fd00::2") {
			t.Errorf("Dial has got the address %v, want the client's", client)
		}
		return newOrder().Dial(ctx, client, port)
	}
	client := takenEarly["in a drain"](s)
	client.send("\x00one")
	app := s.acceptFrom(client, "\x00one")
	app.tell(client, "two")
	client.tell(app, "three")
}
