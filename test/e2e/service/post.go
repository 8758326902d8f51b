package service

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// connection is a TCP connection that ends with its context. The clients of this file don't use http.Transport,
// which hides connections that end while they are idle.
type connection struct {
	net.Conn
	reader *bufio.Reader
	stop   func() bool
	// These are from the ClientsConfig.
	timeout, uploadTime time.Duration
	upgrade, body       string
	// requestID is sent with each request, unless it is empty.
	requestID string
}

func (c *client) connect(ctx context.Context) (*connection, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", c.Address)
	if err != nil {
		return nil, err
	}
	if c.UsesTLS {
		conn = tls.Client(conn, &tls.Config{InsecureSkipVerify: true})
	}
	return &connection{conn, bufio.NewReader(conn), context.AfterFunc(ctx, func() { conn.Close() }), c.Timeout, c.UploadTime, c.Upgrade, c.body, ""}, nil
}

func (c *connection) close() {
	c.stop()
	c.Close()
}

// slowBody yields a kilobyte ten times a second, until its end.
type slowBody struct{ end time.Time }

// Read implements io.Reader.
func (b slowBody) Read(p []byte) (int, error) {
	if time.Now().After(b.end) {
		return 0, io.EOF
	}
	time.Sleep(100 * time.Millisecond)
	return copy(p, strings.Repeat("x", 1000)), nil
}

// send sends a request, and reads the header of the answer.
func (c *connection) send(method, path string, isLast bool) (*http.Response, error) {
	var body io.Reader = strings.NewReader(c.body)
	if c.uploadTime > 0 {
		body = slowBody{time.Now().Add(c.uploadTime)}
	}
	request, err := http.NewRequest(method, "http://web"+path, body)
	if err != nil {
		return nil, err
	}
	request.Close = isLast
	if c.upgrade != "" {
		request.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {c.upgrade}}
	}
	if c.requestID != "" {
		request.Header.Set("X-Request-Id", c.requestID)
	}
	if err := request.Write(c); err != nil {
		return nil, err
	}
	response, err := http.ReadResponse(c.reader, request)
	if err == nil && response.StatusCode != http.StatusOK {
		return nil, errors.Join(fmt.Errorf("the server answers %s", response.Status), response.Body.Close())
	}
	return response, err
}

// post returns the name of the server. isOver is true if either side has announced that it closes the connection.
func (c *connection) post(path string, isLast bool) (server string, isOver bool, err error) {
	if c.timeout > 0 {
		c.SetReadDeadline(time.Now().Add(c.timeout))
	}
	response, err := c.send(http.MethodPost, path, isLast)
	if err != nil {
		return "", true, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return string(body), isLast || response.Close, err
}

// stayIdle waits, and returns an error as soon as the connection ends.
func (c *connection) stayIdle(duration time.Duration) error {
	c.SetReadDeadline(time.Now().Add(duration))
	defer c.SetReadDeadline(time.Time{})
	switch _, err := c.reader.Peek(1); {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil
	case err == nil:
		return errors.New("the server sent data without a request")
	default:
		return err
	}
}

func (c *client) postOnNewConnections(ctx context.Context) error {
	return c.repeat(ctx, func() (string, error) {
		conn, err := c.connect(ctx)
		if err != nil {
			return "", err
		}
		defer conn.close()
		server, _, err := conn.post(c.Path, true)
		return server, err
	})
}

func (c *client) postOnOneConnection(ctx context.Context) error {
	c.note("asks")
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.close()
	for {
		server, isOver, err := conn.post(c.Path, false)
		if err != nil {
			return err
		}
		if c.note("gets", server); isOver {
			return timing.Sleep(ctx, c.nextDelay())
		}
		if err := conn.stayIdle(c.nextDelay()); err != nil {
			return err
		}
		c.note("asks")
	}
}

func (c *client) getEvents(ctx context.Context) error { return c.readEvents(ctx, http.MethodGet) }

// postForEvents asks as the client of a language model does.
func (c *client) postForEvents(ctx context.Context) error { return c.readEvents(ctx, http.MethodPost) }

// readEvents reads a stream that has a line for each second.
func (c *client) readEvents(ctx context.Context, method string) error {
	c.note("asks")
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	response, err := conn.send(method, "/events", true) //nolint:bodyclose // that would wait for the end of the stream
	defer conn.close()
	if err != nil {
		return err
	}
	for lines := bufio.NewReader(response.Body); ; c.note("asks") {
		server, err := lines.ReadString('\n')
		if err != nil {
			return err
		}
		c.note("gets", strings.TrimSpace(server))
	}
}

// writeRecords sends lines that the server doesn't confirm, as a shipper of logs does. The server only says its
// name at the beginning.
func (c *client) writeRecords(ctx context.Context) error {
	c.note("asks")
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.close()
	server, err := conn.reader.ReadString('\n')
	if err != nil {
		return err
	}
	for c.note("gets", strings.TrimSpace(server)); ; {
		c.records++
		record := fmt.Sprintf("%d-%d", c.id, c.records)
		if _, err := fmt.Fprintln(conn, record); err != nil {
			return err
		}
		c.note("wrote", record)
		if err := timing.Sleep(ctx, c.nextDelay()); err != nil {
			return err
		}
	}
}

// uploadForEver sends a line of one request's body after each delay, and so never gets an answer.
func (c *client) uploadForEver(ctx context.Context) error {
	c.note("asks")
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.close()
	_, err = io.WriteString(conn, "POST /upload HTTP/1.1\r\nHost: web\r\nContent-Length: 1000000\r\n\r\n")
	for err == nil && timing.Sleep(ctx, c.nextDelay()) == nil {
		_, err = io.WriteString(conn, "21.5\n")
	}
	return err
}
