package handover

import (
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// These requests have the same length. retry repeats blocker.
const (
	importHead  = "POST /import HTTP/1.1\r\nHost: web\r\nContent-Length: 2\r\nX-Request-Id: "
	blocker     = importHead + "1\r\n\r\nxx"
	retry       = importHead + "2\r\n\r\nxx"
	otherImport = importHead + "3\r\n\r\nok"
)

// block lets the server read blocker.
func (s *script) block() (client, server peer) {
	client, server = s.keptAlive(podAddress)
	client.tell(server, blocker)
	return client, server
}

// watchRepeats returns a channel that gets a value when a repeat begins to wait, and one that says how the wait ends.
func (s *script) watchRepeats() (began chan struct{}, isHandedOver chan bool) {
	began, isHandedOver = make(chan struct{}, 1), make(chan bool, 1)
	s.order.OnRepeat = func() func(bool) {
		began <- struct{}{}
		return func(is bool) { isHandedOver <- is }
	}
	return began, isHandedOver
}

func TestTheLastPodGetsNoRequestLikeTheSuspect(t *testing.T) {
	s := newScript(t)
	s.order.IsReceiverLast = true
	alike, server := s.keptAlive(podAddress)
	other, _ := s.keptAlive(podAddress)
	s.block()
	alike.send(otherImport)
	s.expectNoHandover(1)
	other.send(post)
	s.handOver(post)
	server.expect(otherImport)
}

func TestARepeatStaysWithItsServer(t *testing.T) {
	for name, leave := range map[string]func(*net.TCPConn) error{
		"the first attempt waits":   func(*net.TCPConn) error { return nil },
		"its connection was closed": (*net.TCPConn).Close,
		"its connection was reset":  func(c *net.TCPConn) error { return errors.Join(c.SetLinger(0), c.Close()) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript(t)
			repeater, server := s.keptAlive(podAddress)
			other, _ := s.keptAlive(podAddress)
			first, _ := s.block()
			s.must(leave(first.Conn.(*net.TCPConn)))
			repeater.send(retry)
			s.expectNoHandover(1)
			for _, c := range s.node.clients(t) {
				if c.ReadQueue > 0 && s.node.Prospect(podUID, c) != None {
					t.Error("The repeat's reset would wait for a handover")
				}
			}
			other.send(otherImport)
			s.handOver(otherImport)
			server.expect(retry)
		})
	}
}

func TestARequestThatThePodUsuallyAnswersIsHandedOver(t *testing.T) {
	s := newScript(t)
	client, _ := s.keptAlive(podAddress)
	running, server := s.keptAlive(podAddress)
	running.tell(server, post)
	client.send(post)
	s.handOver(post)
}

func TestTheRetryOfAnUnreadRequestIsHandedOver(t *testing.T) {
	s := newScript(t)
	first, _ := s.keptAlive(podAddress)
	second, _ := s.keptAlive(podAddress)
	first.send(blocker)
	s.must(first.Close())
	second.send(retry)
	s.handOver(retry)
}

func TestARepeatStaysAtTheEndOfTheAcceptQueue(t *testing.T) {
	s := newScript(t)
	s.block()
	s.connect(podAddress).send(post)
	s.connect(podAddress).send(retry)
	s.handOver(post)
	s.runRound()
	s.accept(s.hung).expect(retry)
}

func TestAQueuedRepeatLetsOthersPassAndWaitsForTheAnswer(t *testing.T) {
	s := newScript(t)
	began, isHandedOver := s.watchRepeats()
	first, server := s.block()
	repeater := s.connect(podAddress)
	repeater.send(retry)
	s.connect(podAddress).send(otherImport)
	s.handOver(otherImport)
	<-began
	// This answer ends the suspicion without making the request harmless, as a late one does.
	server.tell(first, "HTTP/1.1 429 Too Many Requests\r\nContent-Length: 0\r\n\r\n")
	s.await("the end of the wait", func() bool { s.runRound(); return len(isHandedOver) > 0 })
	if !<-isHandedOver {
		t.Fatal("The repeat has got a reset")
	}
	s.receiveRequest(retry).send(answer)
	repeater.expect(closedAnswer)
}

func TestAQueuedRepeatIsServedIfItsPodRecoversBeforeTheAnswer(t *testing.T) {
	s := newScript(t)
	began, isHandedOver := s.watchRepeats()
	var hasRecovered atomic.Bool
	s.order.Standing = func() Standing { return Standing{HasRecovered: hasRecovered.Load()} }
	s.block()
	repeater := s.connect(podAddress)
	repeater.send(retry)
	s.connect(podAddress).send(otherImport)
	s.handOver(otherImport)
	<-began
	hasRecovered.Store(true)
	if !<-isHandedOver {
		t.Fatal("The repeat has got a reset")
	}
	s.receiveRequest(retry).send(answer)
	repeater.expect(closedAnswer)
}

func TestTheTurnOfAWaitingRequest(t *testing.T) {
	const waits, goes, ends = "waits", "goes to the receiver", "gets a reset"
	for name, c := range map[string]struct {
		standing              Standing
		orderAge              time.Duration
		isCleared, hasNoPeers bool
		want                  string
	}{
		"the orders go on":                        {want: waits},
		"the orders have just ended":              {orderAge: MaxOrderAge - time.Millisecond, want: waits},
		"the orders are withheld":                 {standing: Standing{IsWithheld: true}, orderAge: MaxOrderAge - time.Millisecond, want: waits},
		"the pod has recovered":                   {standing: Standing{HasRecovered: true}, orderAge: 2 * MaxOrderAge, want: goes},
		"it has recovered despite an obstacle":    {standing: Standing{HasRecovered: true, IsWithheld: true}, want: waits},
		"it has recovered without a fit peer":     {standing: Standing{HasRecovered: true}, hasNoPeers: true, want: waits},
		"the suspect is cleared":                  {isCleared: true, want: goes},
		"it is cleared during an obstacle":        {standing: Standing{IsWithheld: true}, isCleared: true, want: waits},
		"it is cleared before the recovery":       {orderAge: MaxOrderAge, isCleared: true, want: waits},
		"it is cleared and the pod has recovered": {standing: Standing{HasEnded: true, HasRecovered: true}, orderAge: 2 * MaxOrderAge, isCleared: true, want: goes},
		"it is cleared soon after another end":    {standing: Standing{HasEnded: true}, orderAge: 2 * MaxOrderAge, isCleared: true, want: goes},
		"it is cleared long after another end":    {standing: Standing{HasEnded: true}, orderAge: maxEndedOrderAge, isCleared: true, want: ends},
		"it is cleared and an obstacle remains":   {standing: Standing{HasEnded: true, IsWithheld: true}, isCleared: true, want: ends},
		"it stays a suspect after another end":    {standing: Standing{HasEnded: true}, want: waits},
	} {
		var r repeats
		o := newOrder()
		o.Standing = func() Standing { return c.standing }
		if r.setOrder(o); c.hasNoPeers {
			o.Receivers = nil
			r.setOrder(o)
		}
		got := waits
		if receiver, isOver := r.turn(80, !c.isCleared, r.orderedAt.Add(c.orderAge)); receiver.IsValid() {
			got = goes
		} else if isOver {
			got = ends
		}
		if got != c.want {
			t.Errorf("If %s, the request %s, want: it %s", name, got, c.want)
		}
	}
}

func TestAQueuedRepeatEndsWithItsClientOrItsTime(t *testing.T) {
	for _, hasLeft := range []bool{true, false} {
		s := newScript(t)
		_, isHandedOver := s.watchRepeats()
		s.block()
		repeater := s.connect(podAddress)
		if repeater.send(retry); hasLeft {
			repeater.halfClose()
		} else {
			s.order.MaxSilence = 4 * RepeatCheckInterval
		}
		s.connect(podAddress).send(post)
		s.handOver(post)
		if <-isHandedOver {
			t.Errorf("The repeat was handed over. Its client has left: %t", hasLeft)
		}
		repeater.expectEnd(syscall.ECONNRESET)
	}
}

func TestARepeatOnAHeldConnectionIsNotHandedOver(t *testing.T) {
	s := newScript(t)
	ends := make(chan error, 1)
	s.order.OnEnd = func(err error) { ends <- err }
	client, _ := s.keptAlive(podAddress)
	s.block()
	s.holdOne()
	client.send(retry)
	client.halfClose()
	if err := <-ends; !errors.Is(err, ErrRepeat) {
		t.Errorf("The request has ended with %v", err)
	}
}

func TestTheBodyOnAHeldConnectionClearsItsRequest(t *testing.T) {
	s := newScript(t)
	client, _ := s.keptAlive(podAddress)
	s.block()
	s.holdOne()
	p, _ := s.node.findPod(podUID)
	client.send(otherImport[:len(otherImport)-2])
	s.await("the check of the head", func() bool {
		p.repeats.listMu.Lock()
		defer p.repeats.listMu.Unlock()
		_, err := s.drain()
		s.must(err)
		return len(p.repeats.suspects) > 0
	})
	client.send("ok")
	s.receiveRequest(otherImport).send(answer)
	client.expect(closedAnswer)
}

func TestARepeatOnASplicedConnectionStaysWithItsServer(t *testing.T) {
	s := newScript(t)
	client, server := s.keptAlive(podAddress)
	other, _ := s.keptAlive(podAddress)
	s.await("both splices", func() bool { _, err := s.drain(); s.must(err); return s.taken.Load() == 2 })
	s.block()
	client.send(retry)
	other.send(otherImport)
	s.handOver(otherImport)
	s.order.SilentPorts = silentPorts
	p, _ := s.node.findPod(podUID)
	s.await("the end of the splices", func() bool {
		_, err := s.drain()
		s.must(err)
		for range p.splicing.byCookie.Range {
			return false
		}
		return true
	})
	s.expectNoHandover(1)
	server.expect(retry)
}

func TestARepeatWithAFullBufferNoticesThatItsClientHasLeft(t *testing.T) {
	for name, leave := range map[string]func(*net.TCPConn) error{
		"a FIN":   (*net.TCPConn).Close,
		"a reset": func(c *net.TCPConn) error { return errors.Join(c.SetLinger(0), c.Close()) },
	} {
		s := newScript(t)
		client, taken := s.keptAlive(podAddress)
		x := &exchange{client: taken.Conn.(*net.TCPConn), unread: make([]byte, maxRepeatSize)}
		lifetime := lifetimes{container: t.Context()}
		if client.send("more of the body"); !x.readAhead(lifetime) {
			t.Fatal("Unread data counts as the client's end")
		}
		s.must(leave(client.Conn.(*net.TCPConn)))
		s.await(name, func() bool { return !x.readAhead(lifetime) })
	}
}
