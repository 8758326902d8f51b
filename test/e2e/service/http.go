package service

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"time"

	"github.com/coder/websocket"
)

// requestTimeout has a typical value for HTTP clients.
const requestTimeout = 5 * time.Second

// serviceHandler serves HTTP and WebSocket. Each answer is the server's name, after some work.
func serviceHandler(name string, w *worker) http.Handler {
	mux := http.NewServeMux()
	answer := func(rw http.ResponseWriter, r *http.Request) {
		units := defaultWorkUnits
		if q := r.URL.Query().Get("units"); q != "" {
			var err error
			if units, err = strconv.Atoi(q); err != nil || units < 0 {
				http.Error(rw, fmt.Sprintf("units is %q: it must be a number, and not negative", q), http.StatusBadRequest)
				return
			}
		}
		if w.doWork(r.Context(), units) != nil {
			panic(http.ErrAbortHandler) // Abort the response, because a plain return would send an empty response with the status 200.
		}
		_, _ = io.WriteString(rw, name)
	}
	mux.HandleFunc("GET /{$}", answer)
	mux.HandleFunc("GET /healthz", answer)
	mux.HandleFunc("GET /chat", func(rw http.ResponseWriter, r *http.Request) {
		conn, err := websocket.Accept(rw, r, nil)
		if err != nil {
			return // Accept has already sent the error.
		}
		defer func() { _ = conn.CloseNow() }()
		for {
			if _, _, err := conn.Read(r.Context()); err != nil {
				return
			}
			if w.doWork(r.Context(), defaultWorkUnits) != nil || conn.Write(r.Context(), websocket.MessageText, []byte(name)) != nil {
				return
			}
		}
	})
	return mux
}

// httpGetClient is an HTTP client that sends GET requests over a persistent connection.
type httpGetClient struct {
	client http.Client
	url    string
	dialer *trackingDialer
}

func newHTTPGetClient(dialer *trackingDialer, address string, units int) *httpGetClient {
	return &httpGetClient{
		client: http.Client{Timeout: requestTimeout, Transport: &http.Transport{DialContext: dialer.dial}},
		url:    fmt.Sprintf("http://%s/?units=%d", address, units), dialer: dialer,
	}
}

func (g *httpGetClient) openSession(context.Context) (clientSession, error) { return g, nil }
func (*httpGetClient) done() <-chan struct{}                                { return nil }
func (*httpGetClient) end()                                                 {}
func (g *httpGetClient) close()                                             { g.client.CloseIdleConnections() }

func (g *httpGetClient) sendRequest(ctx context.Context) (string, error) {
	// net/http can use any of its connections for this request, so record which one it is.
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) { g.dialer.markInUse(i.Conn) }})
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, g.url, http.NoBody)
	if err != nil {
		return "", err
	}
	answer, err := g.client.Do(r)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	pod, err := io.ReadAll(io.LimitReader(answer.Body, maxPodNameLength))
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("the server answers %s", answer.Status)
	}
	return string(pod), err
}

type webSocketClient struct {
	client http.Client
	url    string
}

func newWebSocketClient(dialer *trackingDialer, address string) *webSocketClient {
	return &webSocketClient{client: http.Client{Transport: &http.Transport{DialContext: dialer.dial}}, url: "ws://" + address + "/chat"}
}

// webSocketOpenTimeout limits the opening handshake. An open WebSocket has no timeout.
const webSocketOpenTimeout = 10 * time.Second

func (c *webSocketClient) openSession(ctx context.Context) (clientSession, error) {
	dialCtx, cancel := context.WithTimeout(ctx, webSocketOpenTimeout)
	defer cancel()
	conn, _, err := websocket.Dial(dialCtx, c.url, &websocket.DialOptions{HTTPClient: &c.client}) //nolint:bodyclose // closing the connection closes the body
	if err != nil {
		return nil, err
	}
	session := &webSocketSession{conn: conn, answers: make(chan string), ended: make(chan struct{})}
	go session.readLoop(ctx)
	return session, nil
}

func (c *webSocketClient) close() { c.client.CloseIdleConnections() }

// webSocketSession is an open WebSocket. Like a browser, it notices at once if the connection ends.
type webSocketSession struct {
	conn    *websocket.Conn
	answers chan string
	ended   chan struct{}
	err     error // why the connection has ended
}

// readLoop receives messages until the connection ends.
func (c *webSocketSession) readLoop(ctx context.Context) {
	defer close(c.ended)
	for {
		_, pod, err := c.conn.Read(ctx)
		if err != nil {
			c.err = err
			return
		}
		c.answers <- string(pod) // sendRequest receives this, because the server sends exactly one answer per request
	}
}

func (c *webSocketSession) sendRequest(ctx context.Context) (string, error) {
	if err := c.conn.Write(ctx, websocket.MessageText, []byte("who?")); err != nil {
		return "", err
	}
	select {
	case pod := <-c.answers:
		return pod, nil
	case <-c.ended:
		return "", c.err
	}
}

func (c *webSocketSession) done() <-chan struct{} { return c.ended }

func (c *webSocketSession) end() {
	_ = c.conn.CloseNow()
	<-c.ended
}
