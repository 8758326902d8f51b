package handover

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http/httputil"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/httpflow"
)

const (
	// closeGrace is how long one side may stay silent after the other side has finished, before the severer closes the
	// connection. The severer doesn't close at once: closing a connection with unread data resets it, and the client
	// could lose its answer.
	closeGrace     = time.Second
	copyBufferSize = 8 << 10
)

// errUnfinished replaces the errors of a relay, because those of net/http quote the message.
var errUnfinished = errors.New("the receiver's answer didn't reach the client")

// exchange joins a client's connection that the severer has taken with a connection to a server.
type exchange struct {
	// Closing client resets its connection, unless finishClient or closeGently has run.
	client, server *net.TCPConn
	// unread has the client's bytes that the severer has already read. The server gets them first.
	unread     []byte
	maxSilence time.Duration

	mu      sync.Mutex
	silence *time.Timer
}

// relay passes one request on, returns its answer, and closes both connections. The client gets a reset unless it has
// the whole answer.
func (x *exchange) relay(ctx context.Context, r httpflow.Request) error {
	defer x.enforceLimits(ctx)()
	var upload sync.WaitGroup
	defer upload.Wait()
	upload.Go(func() { x.sendRequest(r) })
	if x.returnAnswer(r) != nil {
		x.close()
		return errUnfinished
	}
	x.finishClient()
	return nil
}

// relayOrPipe relays a request. If the request asks for an upgrade, relayOrPipe pipes both directions instead. The
// severer never takes a connection for such a request, but can find one on a connection that it has taken for another
// reason: see routeStray and holdIdle.
func (x *exchange) relayOrPipe(ctx context.Context, r httpflow.Request) error {
	if r.Kind != httpflow.Upgrade {
		return x.relay(ctx, r)
	}
	x.pipe(ctx)
	return nil
}

// pipe connects the client to the server, whatever they send.
func (x *exchange) pipe(ctx context.Context) {
	defer x.enforceLimits(ctx)()
	var upload sync.WaitGroup
	defer upload.Wait()
	upload.Go(func() {
		x.passEnd(copyAll(x.server, x.reader(io.MultiReader(bytes.NewReader(x.unread), x.client))))
		x.restartSilenceTimer(closeGrace)
	})
	if copyAll(x.client, x.reader(x.server)) != nil {
		x.close()
		return
	}
	x.finishClient()
}

// enforceLimits closes both connections when ctx ends, after maxRelayTime, or after a silence of x.maxSilence. The
// function that it returns closes them too.
func (x *exchange) enforceLimits(ctx context.Context) (end func()) {
	ctx, cancel := context.WithTimeout(ctx, maxRelayTime)
	x.silence = time.AfterFunc(x.maxSilence, cancel)
	context.AfterFunc(ctx, x.close)
	return func() {
		x.silence.Stop()
		cancel()
	}
}

func (x *exchange) close() { _, _ = x.client.Close(), x.server.Close() } // they may be closed already

// finishClient ends the client's connection with a FIN. It turns the reset on close off, so that the kernel still
// delivers the rest of the answer.
func (x *exchange) finishClient() {
	_, _ = x.client.SetLinger(-1), x.client.CloseWrite() // they fail only if the client has gone
	x.restartSilenceTimer(closeGrace)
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

// sendRequest sends the first request, and discards any pipelined ones behind it. The answer gets the header
// Connection: close, which tells the client that these haven't run (RFC 9112, section 9.6).
func (x *exchange) sendRequest(r httpflow.Request) {
	in := x.reader(io.MultiReader(bytes.NewReader(x.unread), x.client))
	head, err := readHead(in)
	if err == nil {
		err = copyMessage(x.server, head, in, r.BodyLength)
	}
	// A failed write doesn't end the exchange, because a server may answer without reading the whole request.
	if failed, ok := errors.AsType[*net.OpError](err); err == nil || ok && failed.Op == "write" {
		_, err = in.WriteTo(io.Discard)
	}
	x.passEnd(err)
}

// passEnd tells the server how the client's data has ended. After an error, it closes both connections. Otherwise the
// server gets a FIN.
func (x *exchange) passEnd(err error) {
	if err != nil {
		x.close()
	}
	_ = x.server.CloseWrite() // the reader of the answer notices a broken connection
}

func (x *exchange) returnAnswer(r httpflow.Request) error {
	for in := x.reader(x.server); ; {
		head, err := readHead(in)
		if err != nil {
			return err
		}
		answer, err := r.ParseResponse(head)
		// The request has already run, and the client may understand an answer that httpflow rejects. So pass on all
		// that the server sends.
		if err != nil {
			answer.BodyLength = httpflow.UntilClose
		}
		if !answer.IsInterim {
			return copyMessage(x.client, withConnectionClose(head), in, answer.BodyLength)
		}
		if _, err := x.client.Write(head); err != nil {
			return err
		}
	}
}

// readHead reads lines up to an empty one. That is a head, or a trailer.
func readHead(in *bufio.Reader) (head []byte, err error) {
	for len(head) <= httpflow.MaxHeadSize {
		line, err := in.ReadSlice('\n')
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return nil, err
		}
		head = append(head, line...)
		if string(head) == "\r\n" || bytes.HasSuffix(head, []byte("\n\r\n")) || bytes.HasSuffix(head, []byte("\n\n")) {
			return head, nil
		}
	}
	return nil, httpflow.ErrNotPlain
}

func withConnectionClose(head []byte) (changed []byte) {
	for line := range bytes.Lines(head) {
		if len(bytes.TrimSpace(line)) > 0 && !httpflow.IsHeader(line, "Connection") && !httpflow.IsHeader(line, "Keep-Alive") {
			changed = append(changed, line...)
		}
	}
	return append(changed, "Connection: close\r\n\r\n"...)
}

// copyMessage writes a head, and streams the body that follows it in the reader.
func copyMessage(to io.Writer, head []byte, in *bufio.Reader, bodyLength int64) error {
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

// copyAll is io.Copy with a small buffer. It hides the methods ReadFrom and WriteTo, which would ignore that buffer and
// allocate 32 KiB.
func copyAll(to io.Writer, from io.Reader) error {
	_, err := io.CopyBuffer(struct{ io.Writer }{to}, struct{ io.Reader }{from}, make([]byte, copyBufferSize))
	return err
}
