package outcomes_test

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/outcomes/outcomestest"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// message returns a gRPC message on the first stream.
func message(isLast bool) string {
	payload := append(binary.BigEndian.AppendUint32([]byte{0}, 5), "order"...)
	return frames(func(f *http2.Framer) error { return f.WriteData(1, isLast, payload) })
}

func TestHowACallCountsWithAndWithoutErrors(t *testing.T) {
	request, reply, end := client(0, headers(1)+message(true)), message(false), trailers(1)
	upload, early := client(0, headers(1)+message(false)), app(0, headers(1))
	answered, failed, nothing := result{Answered: 1}, result{Errors: 1}, result{}
	for name, c := range map[string]struct {
		steps         steps
		without, with result
		wait          time.Duration
	}{
		"a call succeeds":                {steps{request, app(2*s, headers(1)+reply+end)}, answered, answered, 2 * s},
		"its headers come early":         {steps{request, early, app(2*s, reply), app(ms, end)}, answered, answered, 2 * s},
		"it fails at once":               {steps{request, app(ms, end)}, answered, failed, 0},
		"it fails after its headers":     {steps{request, early, app(ms, end)}, answered, failed, 0},
		"it fails late":                  {steps{request, app(5*s, end)}, nothing, failed, 0},
		"an empty frame ends a request":  {steps{upload, client(0, data(1, 0, true)), app(ms, end)}, answered, failed, 0},
		"an upload is no wait":           {steps{upload, client(9*s, message(true)), app(s, headers(1)+reply+end)}, answered, answered, s},
		"nor after early headers":        {steps{upload, early, client(9*s, message(true)), app(s, reply+end)}, answered, answered, s},
		"nor without gRPC":               {steps{client(0, headers(1)+data(1, 10, false)), client(9*s, data(1, 10, true)), app(s, headers(1))}, answered, answered, s},
		"a stream begins late":           {steps{request, app(2*s, headers(1)+reply), app(9*s, reply+end)}, answered, answered, 2 * s},
		"a watch has a late event":       {steps{request, early, app(9*s, reply), app(9*s, reply+end)}, nothing, nothing, 0},
		"a quiet watch is cancelled":     {steps{request, early, client(9*s, reset(1, http2.ErrCodeCancel))}, nothing, nothing, 0},
		"a quiet watch ends":             {steps{request, early, app(time.Hour, end)}, nothing, nothing, 0},
		"both sides have streamed":       {steps{upload, early, app(0, reply), client(9*s, message(true)), app(0, end)}, answered, answered, 0},
		"the application has sent first": {steps{client(0, headers(1)), early, app(0, reply), client(s, message(true)), app(0, end)}, answered, answered, 0},
		"the message is missed":          {steps{request, early, app(100*ms, strings.Repeat(settings(), 100)+reply), app(0, end)}, answered, answered, 0},
		"a GET or HEAD gets no content":  {steps{client(0, trailers(1)), app(0, end)}, answered, answered, 0},
		"a POST gets no content":         {steps{client(0, call(1)), app(0, end)}, answered, answered, 0},
	} {
		t.Run(name, func(t *testing.T) {
			for doErrorsFail, want := range map[bool]result{false: c.without, true: c.with} {
				p := newPod(t, load(t), outcomes.Target{DoErrorsFail: doErrorsFail})
				p.connect("10.0.1.1:40000").run(accept(), app(0, settings()), client(0, http2.ClientPreface+settings())).run(c.steps...)
				p.expect(want)
				must(t, outcomestest.TimeTrace{Name: name, Want: c.wait}.Check(p.counts()))
			}
		})
	}
}

func TestOnlyAQuickErrorEndsASilence(t *testing.T) {
	for after, want := range map[time.Duration]bool{ms: true, 5 * s: false} {
		p := newPod(t, load(t), outcomes.Target{DoErrorsFail: true})
		p.connect("10.0.1.1:40000").run(client(0, headers(1)+message(true)), app(after, trailers(1)))
		p.expect(result{Errors: 1})
		var silence outcomes.Silence
		silence.Add(time.Now(), p.counts(), p.waits())
		if got := !silence.WorkedAt().IsZero(); got != want {
			t.Errorf("an error after %v shows work: got %t, want %t", after, got, want)
		}
	}
}

// Each call is the first of its pod.
func TestRealGRPCCalls(t *testing.T) {
	for name, c := range map[string]struct {
		size int
		// If work is set, the application sends its headers first.
		work time.Duration
		code codes.Code
		want result
	}{
		"empty messages":           {0, 0, codes.OK, result{Answered: 1}},
		"early headers":            {10, time.Minute, codes.OK, result{Answered: 1}},
		"an error":                 {0, 0, codes.Unavailable, result{Errors: 1}},
		"an error after headers":   {10, ms, codes.Internal, result{Errors: 1}},
		"an error after an upload": {20000, 0, codes.Unavailable, result{Errors: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			mayEnd := make(chan struct{})
			p, conn := startGRPC(t, func(_ any, stream grpc.ServerStream) error {
				var m wrapperspb.BytesValue
				err := stream.RecvMsg(&m)
				if c.work > 0 {
					err = errors.Join(err, stream.SendHeader(nil))
					<-mayEnd
				}
				if c.code != codes.OK {
					return status.Error(c.code, "no database")
				}
				return errors.Join(err, stream.SendMsg(&m))
			})
			stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{}, "/shop/Order")
			must(t, err)
			m := wrapperspb.Bytes(make([]byte, c.size))
			must(t, stream.SendMsg(m))
			_, err = stream.Header()
			must(t, errors.Join(err, p.counter.AdvanceClock(c.work)))
			close(mayEnd)
			if err := stream.RecvMsg(m); status.Code(err) != c.code {
				t.Fatalf("got %v, want %v", err, c.code)
			}
			p.expect(c.want)
			if c.code == codes.OK && !p.waits().CountsEmptyCalls {
				t.Error("a whole call hasn't shown that the port speaks gRPC")
			}
			if wait := time.Duration(p.counts().AnswerWaitMicros) * time.Microsecond; (wait - c.work).Abs() > 10*s {
				t.Errorf("got a wait of %v, want %v", wait, c.work)
			}
		})
	}
}

func startGRPC(t *testing.T, handler grpc.StreamHandler) (*pod, *grpc.ClientConn) {
	const address = "10.0.0.1:8080"
	counter, ns := load(t), namespacetest.New(t, "10.0.0.1/32")
	target := outcomes.Target{Addresses: podAddresses, Ports: []uint16{port}, DoErrorsFail: true}
	tap, err := counter.Watch(func(f func() error) error { return sockets.RunInNamespace(ns, f) }, target)
	must(t, errors.Join(err, counter.AdvanceClock(0)))
	t.Cleanup(func() { must(t, tap.Close()) })

	server := grpc.NewServer(grpc.UnknownServiceHandler(handler))
	go server.Serve(namespacetest.Listen(t, ns, "tcp", address))
	t.Cleanup(server.Stop)
	dial := func(context.Context, string) (net.Conn, error) { return namespacetest.TryDial(t, ns, "", address) }
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return &pod{t, counter, tap}, conn
}
