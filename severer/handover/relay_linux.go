package handover

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"net"
	"net/http/httputil"
	"slices"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/severer/buffers"
	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/lasthop"
)

const (
	// CloseGrace is how long one side may stay silent after the other side has finished, before the severer closes the
	// connection. The severer doesn't close at once: closing a connection with unread data resets it, and the client
	// could lose its answer.
	CloseGrace     = time.Second
	copyBufferSize = 8 << 10
	// The time between two checks whether a client has its whole answer doubles within these limits.
	minDeliveryCheck, maxDeliveryCheck = 2 * time.Millisecond, 100 * time.Millisecond
)

// errUnfinished replaces the errors of a relay, because those of net/http quote the message.
var errUnfinished = errors.New("the receiver's answer didn't reach the client")

// lifetimes say how long the severer may keep the connections of a container.
type lifetimes struct {
	// container ends with the application's container, and relays can end later: see lingering.
	container, relays context.Context
}

// appConn leads to the application of an exchange. It is a *buffers.Conn, unless the client is returned to its own pod.
type appConn interface {
	io.ReadWriteCloser
	CloseWrite() error
	SetLinger(seconds int) error
}

// exchange joins a client's connection that the severer has taken with a connection to an application.
type exchange struct {
	// Closing client resets its connection, unless sendFIN or closeGently has run.
	client *buffers.Conn
	app    appConn
	// unread has the client's bytes that the severer has already read. The application gets them first.
	unread       []byte
	maxSilence   time.Duration
	sparesWrites bool
	// onEnd is Order.OnEnd.
	onEnd func(error)

	mu      sync.Mutex
	silence *time.Timer
}

// newExchange returns the exchange for a connection that the severer has taken for an order.
func (p *pod) newExchange(o Order, client *net.TCPConn) *exchange {
	return &exchange{client: p.node.windows.Limit(client, buffers.Far), maxSilence: o.MaxSilence, sparesWrites: o.SparesWrites, onEnd: o.OnEnd}
}

// relay passes one request on, returns its answer, and closes both connections. The client gets a reset unless it has
// the whole answer. If the answer needs the connection, as 101 Switching Protocols does, relay goes on as a pipe.
func (x *exchange) relay(lifetime lifetimes, r httpflow.Request) {
	ctx, cancel := context.WithTimeout(lifetime.relays, maxRelayTime)
	defer cancel()
	maxSilence, isSpared := x.maxSilence, x.sparesWrites && r.MayWrite
	if isSpared {
		x.maxSilence = maxRelayTime
	}
	defer x.enforceLimits(ctx)()
	var upload sync.WaitGroup
	defer upload.Wait()
	in, rest := x.reader(x.app), make(chan io.Writer, 1)
	upload.Go(func() {
		x.sendRequest(r, rest)
		if isSpared { // the client has left
			x.restartSilenceTimer(maxSilence)
		}
	})
	head, answer, err := x.awaitAnswer(in, r)
	if err == nil && answer.NeedsConnection {
		rest <- x.app
		x.onEnd(nil)
		x.continueAsPipe(lifetime, io.MultiReader(bytes.NewReader(head), in))
		return
	}
	rest <- io.Discard
	if err != nil || copyMessage(x.client, withConnectionClose(head), in, answer.BodyLength) != nil {
		x.close()
		x.onEnd(errUnfinished)
		return
	}
	_ = x.app.SetLinger(-1) // the exchange is complete, so the application needs no reset
	x.finishClient()
	x.onEnd(nil)
}

// continueAsPipe treats the connection like the application's own: it may be silent, and doesn't outlast the container.
func (x *exchange) continueAsPipe(lifetime lifetimes, answers io.Reader) {
	x.mu.Lock()
	x.maxSilence = maxRelayTime
	x.mu.Unlock()
	x.restartSilenceTimer(maxRelayTime)
	defer context.AfterFunc(lifetime.container, x.close)()
	x.returnAll(answers)
}

// pipe connects the client to the application, whatever they send.
func (x *exchange) pipe(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, maxRelayTime)
	defer cancel()
	defer x.enforceLimits(ctx)()
	var upload sync.WaitGroup
	defer upload.Wait()
	upload.Go(func() { x.passEnd(copyAll(x.app, x.reader(io.MultiReader(bytes.NewReader(x.unread), x.client)))) })
	x.returnAll(x.reader(x.app))
}

// returnAll gives the client all that the application sends, and then ends its connection as the application has.
func (x *exchange) returnAll(answers io.Reader) {
	if copyAll(x.client, answers) != nil {
		x.close()
		return
	}
	x.finishClient()
}

// enforceLimits closes both connections when ctx ends, or after a silence of x.maxSilence. The function that it
// returns closes them too.
func (x *exchange) enforceLimits(ctx context.Context) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	x.silence = time.AfterFunc(x.maxSilence, cancel)
	context.AfterFunc(ctx, x.close)
	return func() {
		x.silence.Stop()
		cancel()
	}
}

func (x *exchange) close() { _, _ = x.client.Close(), x.app.Close() } // they may be closed already

// finishClient ends the client's connection with a FIN, and waits until the client has got all data, or has gone. The
// pod's network may end with the exchange, and the kernel could then no longer deliver the rest.
func (x *exchange) finishClient() {
	x.sendFIN()
	const fin = 1
	last := math.MaxInt
	// The kernel has no event for an acknowledgement.
	for wait := minDeliveryCheck; x.client.Unacknowledged() > fin && !lasthop.IsOver(x.client.TCPConn); wait = min(2*wait, maxDeliveryCheck) {
		if left := x.client.Unacknowledged(); left < last {
			last = left
			x.restartSilenceTimer(maxRelayTime)
		}
		time.Sleep(wait)
	}
	x.restartSilenceTimer(CloseGrace)
}

// sendFIN also turns the reset on close off.
func (x *exchange) sendFIN() {
	_, _ = x.client.SetLinger(-1), x.client.CloseWrite() // they fail only if the client has gone
}

// restartSilenceTimer starts the allowed silence again. If limit is shorter than x.maxSilence, it replaces x.maxSilence
// for the rest of the exchange.
func (x *exchange) restartSilenceTimer(limit time.Duration) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.maxSilence = min(x.maxSilence, limit)
	x.silence.Reset(x.maxSilence)
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// reader returns a reader that restarts the silence timer after each read.
func (x *exchange) reader(from io.Reader) *bufio.Reader {
	return bufio.NewReader(readerFunc(func(p []byte) (int, error) {
		defer x.restartSilenceTimer(maxRelayTime)
		return from.Read(p)
	}))
}

// sendRequest sends the first request. The bytes behind it wait until rest says where they go. Usually they are
// discarded, and the header Connection: close tells the client that they haven't run (RFC 9112, section 9.6).
//
// The receiver gets no offer of h2c. If it accepted, all further requests would pass through the hung pod.
func (x *exchange) sendRequest(r httpflow.Request, rest <-chan io.Writer) {
	in := x.reader(io.MultiReader(bytes.NewReader(x.unread), x.client))
	head, err := readHead(in)
	if r.OffersH2C {
		head = append(withoutHeaders(head, "Upgrade", "HTTP2-Settings", "Connection"), "\r\n"...)
	}
	if err == nil {
		err = copyMessage(x.app, head, in, r.BodyLength)
	}
	// A failed write doesn't end the exchange, because an application may answer without reading the whole request.
	if failed, ok := errors.AsType[*net.OpError](err); err == nil || ok && failed.Op == "write" {
		if _, err = in.Peek(1); err == nil {
			err = copyAll(<-rest, in)
		} else if errors.Is(err, io.EOF) {
			err = nil
		}
	}
	x.passEnd(err)
}

// passEnd tells the application how the client's data has ended. After an error, it closes both connections. Otherwise
// the application gets a FIN.
func (x *exchange) passEnd(err error) {
	if err != nil {
		x.close()
	}
	_ = x.app.CloseWrite() // the reader of the answer notices a broken connection
}

// awaitAnswer passes interim answers on, and returns the head of the final one.
func (x *exchange) awaitAnswer(in *bufio.Reader, r httpflow.Request) (head []byte, answer httpflow.Response, err error) {
	for {
		if head, err = readHead(in); err != nil {
			return nil, answer, err
		}
		answer, err = r.ParseResponse(head)
		// The request has already run, and the client may understand an answer that httpflow rejects. So pass on all
		// that the application sends.
		if err != nil {
			answer.BodyLength = httpflow.UntilClose
		}
		if !answer.IsInterim {
			return head, answer, nil
		}
		if _, err := x.client.Write(head); err != nil {
			return nil, answer, err
		}
	}
}

// readHead reads lines up to an empty one. That is a head, or a trailer. With an error, it returns what it has read.
func readHead(in *bufio.Reader) (head []byte, err error) {
	for len(head) <= httpflow.MaxHeadSize {
		line, err := in.ReadSlice('\n')
		head = append(head, line...)
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return head, err
		}
		if string(head) == "\r\n" || bytes.HasSuffix(head, []byte("\n\r\n")) || bytes.HasSuffix(head, []byte("\n\n")) {
			return head, nil
		}
	}
	return head, httpflow.ErrNotPlain
}

func withConnectionClose(head []byte) []byte {
	return append(withoutHeaders(head, "Connection", "Keep-Alive"), "Connection: close\r\n\r\n"...)
}

// withoutHeaders also removes the empty line at the end of the head.
func withoutHeaders(head []byte, names ...string) (kept []byte) {
	for line := range bytes.Lines(head) {
		if len(bytes.TrimSpace(line)) > 0 && !slices.ContainsFunc(names, func(name string) bool { return httpflow.IsHeader(line, name) }) {
			kept = append(kept, line...)
		}
	}
	return kept
}

// copyMessage writes a head, and streams the body that follows it in the reader.
func copyMessage(to io.Writer, head []byte, in *bufio.Reader, bodyLength int64) error {
	// A small message leaves in one packet.
	if bodyLength > 0 && bodyLength <= int64(in.Buffered()) {
		body, _ := in.Peek(int(bodyLength))
		_, _ = in.Discard(len(body)) // neither call can fail for buffered bytes
		head, bodyLength = append(head, body...), 0
	}
	if _, err := to.Write(head); err != nil || bodyLength == 0 {
		return err
	}
	switch bodyLength {
	case httpflow.UntilClose:
		return copyAll(to, in)
	case httpflow.Chunked:
		if err := copyAll(httputil.NewChunkedWriter(to), httputil.NewChunkedReader(in)); err != nil {
			return err
		}
		trailer, err := readHead(in)
		if err == nil {
			_, err = to.Write(append([]byte("0\r\n"), trailer...))
		}
		return err
	}
	body := &io.LimitedReader{R: in, N: bodyLength}
	if err := copyAll(to, body); err != nil || body.N == 0 {
		return err
	}
	return io.ErrUnexpectedEOF
}

var copyBuffers = sync.Pool{New: func() any { return new([copyBufferSize]byte) }}

// copyAll is io.Copy with a small buffer. It hides the methods ReadFrom and WriteTo, which would ignore that buffer and
// allocate 32 KiB.
func copyAll(to io.Writer, from io.Reader) error {
	buffer := copyBuffers.Get().(*[copyBufferSize]byte)
	defer copyBuffers.Put(buffer)
	_, err := io.CopyBuffer(struct{ io.Writer }{to}, struct{ io.Reader }{from}, buffer[:])
	return err
}
