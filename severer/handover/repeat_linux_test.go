package handover

import (
	"errors"
	"net"
	"testing"
)

// These requests have the same length. retry repeats blocker.
const (
	importHead  = "POST /import HTTP/1.1\r\nHost: web\r\nContent-Length: 2\r\nX-Request-Id: "
	blocker     = importHead + "1\r\n\r\nxx"
	retry       = importHead + "2\r\n\r\nxx"
	otherImport = importHead + "3\r\n\r\nok"
)

// block lets the application read blocker.
func (s *script) block() (client, app peer) {
	client, app = s.keptAlive(podAddress)
	client.tell(app, blocker)
	return client, app
}

func TestTheLastPodGetsNoRequestLikeTheSuspect(t *testing.T) {
	s := newScript(t)
	s.order.IsReceiverLast = true
	alike, app := s.keptAlive(podAddress)
	other, _ := s.keptAlive(podAddress)
	s.block()
	alike.send(otherImport)
	s.expectNoHandover(1)
	other.send(post)
	s.handOver(post)
	app.expect(otherImport)
}

func TestARepeatStaysWithItsApplication(t *testing.T) {
	for name, leave := range map[string]func(*net.TCPConn) error{
		"the first attempt waits":   func(*net.TCPConn) error { return nil },
		"its connection was closed": (*net.TCPConn).Close,
		"its connection was reset":  func(c *net.TCPConn) error { return errors.Join(c.SetLinger(0), c.Close()) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript(t)
			repeater, app := s.keptAlive(podAddress)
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
			app.expect(retry)
		})
	}
}

func TestARequestThatThePodUsuallyAnswersIsHandedOver(t *testing.T) {
	s := newScript(t)
	client, _ := s.keptAlive(podAddress)
	running, app := s.keptAlive(podAddress)
	running.tell(app, post)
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

func TestAQueuedRepeatLetsOthersPassAndIsServedByItsOwnPod(t *testing.T) {
	s := newScript(t)
	s.block()
	repeater := s.connect(podAddress)
	repeater.send(retry)
	for range 2 {
		s.overtake()
		s.awaitReturned(1)
	}
	s.acceptFrom(repeater, retry).send(answer)
	repeater.expect(closedAnswer)
}

func TestAReturnedRepeatIsHandedOverWhenThePodHasAnsweredTheFirstAttempt(t *testing.T) {
	s := newScript(t)
	first, app := s.block()
	repeater := s.connect(podAddress)
	repeater.send(retry)
	s.overtake()
	s.awaitReturned(1)
	// This answer ends the suspicion without making the request harmless, as a late one does.
	app.tell(first, "HTTP/1.1 429 Too Many Requests\r\nContent-Length: 0\r\n\r\n")
	s.handOver(retry).send(answer)
	repeater.expect(closedAnswer)
}

func TestARepeatOnAHeldConnectionReturnsToItsPod(t *testing.T) {
	s := newScript(t)
	ends := make(chan error, 1)
	s.order.OnEnd = func(err error) { ends <- err }
	client, _ := s.keptAlive(podAddress)
	s.block()
	s.holdOne()
	client.send(retry)
	if err := <-ends; !errors.Is(err, ErrNoHandover) {
		t.Errorf("The request has ended with %v", err)
	}
	s.acceptFrom(client, retry).send(answer)
	client.expect(closedAnswer)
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
		return len(p.repeats.last.suspects) > 0
	})
	client.send("ok")
	s.receiveRequest(otherImport).send(answer)
	client.expect(closedAnswer)
}

func TestARepeatOnASplicedConnectionStaysWithItsApplication(t *testing.T) {
	s := newScript(t)
	client, app := s.keptAlive(podAddress)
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
	app.expect(retry)
}
