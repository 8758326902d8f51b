package handover

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

var calls = flag.Int("calls", 2000, "the number of calls in TestEachCallRunsOnceWhileApplicationsStopWakeAndAreDrained")

// textCodec sends strings as they are.
type textCodec struct{}

func (textCodec) Name() string                    { return "proto" }
func (textCodec) Marshal(v any) ([]byte, error)   { return []byte(v.(string)), nil }
func (textCodec) Unmarshal(b []byte, v any) error { *v.(*string) = string(b); return nil }

// runGRPCApp logs the method of each call, and returns each message behind its own name. The receiver soon sends
// its clients away, so that they come back to the pod.
func runGRPCApp(name, logFile string) error {
	log, logErr := os.OpenFile(logFile, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	l, err := listen()
	if err := errors.Join(logErr, err); err != nil {
		return err
	}
	options := []grpc.ServerOption{grpc.ForceServerCodec(textCodec{}), grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(s)
		fmt.Fprintln(log, method)
		for {
			var message string
			if err := s.RecvMsg(&message); errors.Is(err, io.EOF) {
				return nil
			} else if err := errors.Join(err, s.SendMsg(name+" "+message)); err != nil {
				return err
			}
		}
	})}
	if name == "receiver" {
		options = append(options, grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionAge: 100 * time.Millisecond}))
	}
	if name == "tomcat" {
		l = tomcatListener{l}
	}
	fmt.Println("ready")
	return grpc.NewServer(options...).Serve(l)
}

// tomcatListener makes grpc-go look like Tomcat. It turns the only setting of its first frame into a limit of streams.
type tomcatListener struct{ net.Listener }

type tomcatConn struct {
	net.Conn
	firstWrite sync.Once
}

func (l tomcatListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return &tomcatConn{Conn: c}, err
}

func (c *tomcatConn) Write(b []byte) (int, error) {
	const settingID = 10 // the offset of its low byte
	c.firstWrite.Do(func() { b[settingID] = byte(http2.SettingMaxConcurrentStreams) })
	return c.Conn.Write(b)
}

// newChannel returns a client whose connections go to the addresses in turn.
func (n *network) newChannel(addresses ...string) *grpc.ClientConn {
	var dials atomic.Int64
	channel, err := grpc.NewClient("passthrough:///web", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.ForceCodec(textCodec{})),
		grpc.WithContextDialer(func(context.Context, string) (c net.Conn, err error) {
			err = sockets.RunInNamespace(n.outside, func() (err error) {
				c, err = net.Dial("tcp", addresses[int(dials.Add(1)-1)%len(addresses)])
				return err
			})
			return c, err
		}))
	n.must(err)
	n.Cleanup(func() { channel.Close() })
	return channel
}

// checkEcho returns the name of the application.
func checkEcho(got, sent string) (app string, err error) {
	app, echo, _ := strings.Cut(got, " ")
	if echo != sent {
		return "", fmt.Errorf("a message of %d bytes has changed", len(sent))
	}
	return app, nil
}

func call(ctx context.Context, channel *grpc.ClientConn, name, message string) (app string, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var got string
	if err := channel.Invoke(ctx, "/test/"+name, message, &got); err != nil {
		return "", err
	}
	return checkEcho(got, message)
}

func openStream(ctx context.Context, channel *grpc.ClientConn, name string) (grpc.ClientStream, error) {
	return channel.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/test/"+name)
}

func echoOn(s grpc.ClientStream, message string) (app string, err error) {
	var got string
	if err := s.SendMsg(message); err != nil && !errors.Is(err, io.EOF) { // RecvMsg returns the cause of io.EOF
		return "", err
	} else if err := s.RecvMsg(&got); err != nil {
		return "", err
	}
	return checkEcho(got, message)
}

// grpcScript is a pod and a receiver with real applications.
type grpcScript struct {
	*script
	app child
	log string
}

func newGRPCScript(t *testing.T) grpcScript { return newGRPCScriptWith(t, "hung") }

func newGRPCScriptWith(t *testing.T, app string) grpcScript {
	n, log := newNetwork(t), t.TempDir()+"/log"
	s := &script{network: n, node: n.startCountingNode(), order: newOrder()}
	n.start(n.outside, "grpc", "receiver", log)
	return grpcScript{s, n.start(n.pod, "grpc", app, log), log}
}

func (s grpcScript) expectAnswerFrom(want string) func(string, error) {
	return func(got string, err error) {
		if s.Helper(); got != want || err != nil {
			s.Fatalf("The answer came from %q (%v), want %q", got, err, want)
		}
	}
}

func (s grpcScript) awaitGoAway() {
	s.await("a GOAWAY", func() bool {
		count, err := s.drain()
		s.must(err)
		return count > 0
	})
}

// warn drains all connections, and returns when their clients have had the time to act on that.
func (s grpcScript) warn() {
	p, err := s.node.findPod(podUID)
	s.must(err)
	s.await("the warnings", func() bool {
		_, err := s.drain()
		s.must(err)
		return !slices.ContainsFunc(s.node.clients(s), func(c sockets.Socket) bool {
			return !p.hasGoAwayGracePassed(c, outcomes.HTTP2{DoCallsSurviveGoAway: true})
		})
	})
}

func (s grpcScript) refuse(mayFail bool) (count int) {
	for _, c := range s.node.clients(s) {
		isRefused, err := s.node.Refuse(s.Context(), s.order, c, mayFail)
		if s.must(err); isRefused {
			count++
		}
	}
	return count
}

// callInBackground returns when the stopped application has the call in its socket.
func (s grpcScript) callInBackground(channel *grpc.ClientConn, name, message string) (wait func() (string, error)) {
	wait = sync.OnceValues(func() (string, error) { return call(s.Context(), channel, name, message) })
	go wait()
	s.await("the call", func() bool {
		return slices.ContainsFunc(s.node.clients(s), func(c sockets.Socket) bool { return int(c.ReadQueue) > min(len(message), 60_000) })
	})
	return wait
}

func TestAfterAGoAwayStreamsGoOnAndNewCallsGoElsewhere(t *testing.T) {
	for name, address := range map[string]string{"from a pod": podAddress, "through a NodePort": podAddressIPv6} {
		t.Run(name, func(t *testing.T) {
			s := newGRPCScript(t)
			channel := s.newChannel(address, receiverAddress)
			s.expectAnswerFrom("hung")(call(t.Context(), channel, "first", "hi"))
			stream, err := openStream(t.Context(), channel, "stream")
			s.must(err)
			s.expectAnswerFrom("hung")(echoOn(stream, "before"))
			s.awaitGoAway()
			s.expectAnswerFrom("hung")(echoOn(stream, "after")) // the answer follows the frame, so the client has that now
			s.expectAnswerFrom("receiver")(call(t.Context(), channel, "call", "hi"))
			if count, err := s.drain(); count != 0 || err != nil || s.node.Protocol(podUID, s.node.clients(t)[0]) != DrainingHTTP2 {
				t.Errorf("The next round has drained %d connections, with the error %v", count, err)
			}
		})
	}
}

func TestAGoAwayIsNoWorkOfAStoppedApplication(t *testing.T) {
	s := newGRPCScript(t)
	channel := s.newChannel(podAddress)
	s.expectAnswerFrom("hung")(call(t.Context(), channel, "first", "hi"))
	stream, err := openStream(t.Context(), channel, "stream")
	s.must(err)
	s.expectAnswerFrom("hung")(echoOn(stream, "hi"))
	s.must(s.app.stop())
	before := podconns.Counters(s.node.clients(t)[0])
	s.awaitGoAway()
	if after := podconns.Counters(s.node.clients(t)[0]); after.Written != before.Written || after.SinceSend < before.SinceSend {
		t.Errorf("The counters have changed from %+v to %+v", before, after)
	}
}

func TestAnApplicationNeverGetsTheCallsThatWereRefused(t *testing.T) {
	s := newGRPCScript(t)
	channel := s.newChannel(podAddressIPv6, receiverAddress)
	s.expectAnswerFrom("hung")(call(t.Context(), channel, "first", "hi"))
	s.must(s.app.stop())
	wait := s.callInBackground(channel, "second", strings.Repeat("x", 1000))
	if s.refuse(false) > 0 {
		t.Fatal("The call was refused while its client could still begin a large one")
	}
	s.awaitGoAway()
	s.await("a refusal", func() bool { return s.refuse(false) == 1 })
	s.expectAnswerFrom("receiver")(wait())

	s.must(s.app.Process.Signal(syscall.SIGCONT))
	s.expectAnswerFrom("hung")(call(t.Context(), s.newChannel(podAddress), "third", "hi"))
	if text, err := os.ReadFile(s.log); string(text) != "/test/first\n/test/second\n/test/third\n" {
		t.Errorf("These calls have run (%v):\n%s", err, text)
	}
}

// Such a connection gets its first GOAWAY only when it is idle, and an unread call keeps it busy for good.
func TestUnreadCallsAreRefusedAlthoughTheirApplicationWouldNotBearAGoAway(t *testing.T) {
	s := newGRPCScriptWith(t, "tomcat")
	channel := s.newChannel(podAddress, receiverAddress)
	s.expectAnswerFrom("tomcat")(call(t.Context(), channel, "first", "hi"))
	s.must(s.app.stop())
	wait := s.callInBackground(channel, "second", strings.Repeat("x", 1000))
	s.await("a refusal", func() bool {
		if count, err := s.drain(); count > 0 || err != nil {
			t.Fatalf("%d busy connections have got a GOAWAY, with the error %v", count, err)
		}
		return s.refuse(false) == 1
	})
	s.expectAnswerFrom("receiver")(wait())
}

func TestARefusalThatEndsABegunCallWaitsForTheDeadline(t *testing.T) {
	s := newGRPCScript(t)
	channel := s.newChannel(podAddress, receiverAddress)
	s.expectAnswerFrom("hung")(call(t.Context(), channel, "first", "hi"))
	stream, err := openStream(t.Context(), channel, "stream")
	s.must(err)
	s.expectAnswerFrom("hung")(echoOn(stream, "hi"))
	s.must(s.app.stop())
	wait := s.callInBackground(channel, "call", strings.Repeat("x", 1000))
	s.warn()
	if s.refuse(false) > 0 {
		t.Fatal("The stream has lost its connection before the deadline")
	}
	s.await("a refusal", func() bool { return s.refuse(true) == 1 })
	s.expectAnswerFrom("receiver")(wait())
	if _, err := echoOn(stream, "hi"); status.Code(err) != codes.Unavailable {
		t.Errorf("The stream got %v, want the end of its connection", err)
	}
}

func TestACallThatItsClientWouldNotRepeatStaysWithItsApplication(t *testing.T) {
	s := newGRPCScript(t)
	channel := s.newChannel(podAddress, receiverAddress)
	s.expectAnswerFrom("hung")(call(t.Context(), channel, "first", "hi"))
	proxy := s.connect(podAddress)
	framer := http2.NewFramer(proxy, proxy)
	proxy.send(http2.ClientPreface)
	s.must(framer.WriteSettings(http2.Setting{ID: http2.SettingEnablePush}))
	_, err := framer.ReadFrame()
	s.must(errors.Join(err, s.app.stop(), framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte{0x82}, EndHeaders: true, EndStream: true})))
	wait := s.callInBackground(channel, "large", strings.Repeat("x", 1<<20))
	s.warn()
	if count := s.refuse(false); count > 0 {
		t.Errorf("%d connections were refused", count)
	}
	s.must(s.app.Process.Signal(syscall.SIGCONT))
	s.expectAnswerFrom("hung")(wait())
}

// The rounds don't wait for a call to be late. So they also race with an application that runs.
func TestEachCallRunsOnceWhileApplicationsStopWakeAndAreDrained(t *testing.T) {
	const channels, minStreams = 8, 100
	s := newGRPCScript(t)
	ctx, cancel := context.WithCancel(t.Context())
	var background, clients sync.WaitGroup
	var next, ended, streams atomic.Int64
	var disturber grpcDisturber
	background.Go(func() { disturber.stopAndWake(ctx, s.app, &ended) })
	background.Go(func() { disturber.drainAndRefuse(ctx, s) })

	check := func(name string, err error) {
		if ended.Add(1); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	isOver := func(number int64) bool { return int(number) > *calls && disturber.refused.Load() > 0 || t.Failed() }
	var shared *grpc.ClientConn
	for id := range 2 * channels {
		if id%2 == 0 {
			shared = s.newChannel([]string{podAddress, podAddressIPv6}[id/2%2], receiverAddress)
		}
		channel, random := shared, rand.NewChaCha8([32]byte{byte(id)})
		clients.Go(func() {
			for number := next.Add(1); !isOver(number); number = next.Add(1) {
				name, message := fmt.Sprint("call", number), randomMessage(random, id < channels)
				_, err := call(t.Context(), channel, name, message)
				check(fmt.Sprintf("%s of %d bytes", name, len(message)), err)
			}
		})
		if id < channels/2 {
			clients.Go(func() {
				for random := rand.NewChaCha8([32]byte{byte(id), 1}); !isOver(next.Load()) || streams.Load() < minStreams; {
					name := fmt.Sprint("stream", streams.Add(1))
					check(name, runStream(t.Context(), channel, name, random))
				}
			})
		}
	}
	clients.Wait()
	cancel()
	background.Wait()

	text, err := os.ReadFile(s.log)
	runs := slices.Sorted(strings.Lines(string(text)))
	if distinct := len(slices.Compact(runs)); len(runs) != distinct || distinct != int(ended.Load()) {
		t.Errorf("%d of %d calls have run %d times (%v)", distinct, ended.Load(), len(runs), err)
	}
	t.Logf("%d calls and %d streams. %d stops, %d drains, %d refusals",
		ended.Load()-streams.Load(), streams.Load(), disturber.stops, disturber.drained, disturber.refused.Load())
}

// randomMessage has 10 B to 1 MB, or to 1 kB.
func randomMessage(random *rand.ChaCha8, mayBeLarge bool) string {
	digits := 2.0
	if mayBeLarge {
		digits = 5
	}
	message := make([]byte, int(10*math.Pow(10, digits*rand.New(random).Float64())))
	random.Read(message)
	return string(message)
}

func runStream(ctx context.Context, channel *grpc.ClientConn, name string, random *rand.ChaCha8) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	stream, err := openStream(ctx, channel, name)
	for i := 0; i < 5 && err == nil; i++ {
		_, err = echoOn(stream, randomMessage(random, false))
	}
	return err
}

// grpcDisturber counts what it has done to the pod. Only refused may be read before its goroutines have ended.
type grpcDisturber struct {
	stops, drained int
	refused        atomic.Int64
}

// stopAndWake lets every fourth stop end at about the time of the refusals. Up to 100 calls end between two
// stops, so that a slow machine gets as much work done as a fast one.
func (d *grpcDisturber) stopAndWake(ctx context.Context, app child, endedCalls *atomic.Int64) {
	random := rand.New(rand.NewPCG(1, 1))
	upTo := func(limit time.Duration) time.Duration { return time.Duration(random.Int64N(int64(limit))) }
	for ; ctx.Err() == nil; d.stops++ {
		stop := upTo(40 * time.Millisecond)
		if d.stops%4 == 3 {
			stop = GoAwayGrace + upTo(100*time.Millisecond)
		}
		app.Process.Signal(syscall.SIGSTOP)
		timing.Sleep(ctx, stop)
		app.Process.Signal(syscall.SIGCONT)
		for until := endedCalls.Load() + random.Int64N(100); endedCalls.Load() < until && ctx.Err() == nil; {
			timing.Sleep(ctx, time.Millisecond)
		}
	}
}

func (d *grpcDisturber) drainAndRefuse(ctx context.Context, s grpcScript) {
	for random := rand.New(rand.NewPCG(1, 2)); timing.Sleep(ctx, 2*time.Millisecond) == nil; {
		all := s.node.clients(s)
		if len(all) == 0 {
			continue
		}
		c := all[random.IntN(len(all))]
		isRefused, err := s.node.Refuse(ctx, s.order, c, false)
		if isRefused {
			d.refused.Add(1)
		} else if err == nil && random.IntN(4) == 0 {
			var drained []uint64
			drained, err = s.node.Drain(ctx, s.order, []sockets.Socket{c})
			d.drained += len(drained)
		}
		if err != nil && ctx.Err() == nil && !errors.Is(err, takeover.ErrNotSuspended) {
			s.Error(err)
		}
	}
}
