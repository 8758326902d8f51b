// Package channel connects the severers of an installation with each other. A severer calls another only about a
// connection that concerns both nodes, and keeps no idle connection to it.
//
// Each call is one HTTP request. Both ends prove who they are with a token that Kubernetes has issued for their pod.
// The token counts only from that pod's address, so a stolen token is useless from another address. The channel isn't
// encrypted: it carries addresses, and requests that have already crossed the same network as cleartext.
//
// The package doesn't decide what a severer may ask for.
package channel

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"
	"unicode"

	"k8s.io/client-go/kubernetes"
)

// DefaultPort is the port on which severers listen for each other.
const DefaultPort = 8081

const (
	// tokenHeader has the sender's token, in requests and in answers.
	tokenHeader = "Rollcall-Token"
	// maxMessageBytes limits the JSON of a request or an answer. maxRefusalBytes limits the text of a refusal.
	maxMessageBytes, maxRefusalBytes = 2 << 20, 512
	// readTimeout is how long a caller may take to send its request.
	readTimeout = 5 * time.Second
)

// errRefused means that the right severer has answered, and has said no.
var errRefused = errors.New("it refuses")

// Config configures a Channel. All fields are needed.
type Config struct {
	API kubernetes.Interface
	// Namespace is that of the installation.
	Namespace string
	// Token returns this pod's token for Audience.
	Token    func(context.Context) (string, error)
	Audience string
	// Port is the same for all severers.
	Port uint16
}

// Channel is one severer's end. It is safe for concurrent use.
type Channel struct {
	cfg      Config
	severers *severers
	routes   *http.ServeMux
}

// New returns a Channel. It answers no call before Serve.
func New(cfg Config) *Channel {
	return &Channel{cfg: cfg, severers: newSeverers(cfg), routes: http.NewServeMux()}
}

// Call sends a question to the severer of a node, and decodes its answer into answer.
func (c *Channel) Call(ctx context.Context, node, path string, question, answer any) error {
	conn, err := c.call(ctx, node, path, question, func(body io.Reader) error {
		return json.NewDecoder(io.LimitReader(body, maxMessageBytes)).Decode(answer)
	})
	if err != nil {
		return err
	}
	return conn.Close()
}

// Connect asks the severer of a node for a Tunnel, and returns its near end. ctx only limits the call.
func (c *Channel) Connect(ctx context.Context, node, path string, question any) (*net.TCPConn, error) {
	return c.call(ctx, node, path, question, func(io.Reader) error { return nil })
}

// call returns the connection after read has got the body of a good answer.
func (c *Channel) call(ctx context.Context, node, path string, question any, read func(io.Reader) error) (_ *net.TCPConn, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("call the severer of node %s: %w", node, err)
		}
	}()
	address, err := c.severers.addressByNode.Get(ctx, node)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil && !errors.Is(err, errRefused) {
			c.severers.addressByNode.Forget(node) // the node may have a new severer
		}
	}()
	conn, err := new(net.Dialer).DialTCP(ctx, "tcp", netip.AddrPort{}, netip.AddrPortFrom(address, c.cfg.Port))
	if err != nil {
		return nil, err
	}
	keepOpen := context.AfterFunc(ctx, func() { _ = conn.Close() }) // the exchange then fails
	err = c.exchange(ctx, conn, node, path, question, read)
	if !keepOpen() {
		return nil, ctx.Err()
	} else if err != nil {
		_ = conn.Close() // the first error says more
		return nil, err
	}
	return conn, nil
}

func (c *Channel) exchange(ctx context.Context, conn *net.TCPConn, node, path string, question any, read func(io.Reader) error) error {
	request, err := c.newRequest(ctx, "http://"+conn.RemoteAddr().String()+path, question)
	if err != nil {
		return err
	}
	if err := request.Write(conn); err != nil {
		return err
	}
	in := bufio.NewReader(conn)
	response, err := http.ReadResponse(in, request) //nolint:bodyclose // the caller owns the connection
	if err != nil {
		return err
	}
	token := response.Header.Get(tokenHeader)
	if token == "" {
		return fmt.Errorf("it answers with status %d: %s", response.StatusCode, readLine(response.Body))
	}
	if answerer, err := c.severers.nodeOf(ctx, token, conn.RemoteAddr().String()); err != nil {
		return fmt.Errorf("check the token in the answer: %w", err)
	} else if answerer != node {
		return errors.New("another node's severer has answered")
	}
	if response.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("%w: %s", errRefused, readLine(response.Body))
	}
	if response.StatusCode == http.StatusSwitchingProtocols && in.Buffered() > 0 {
		return errors.New("the server has sent data before it got a request")
	}
	return read(response.Body)
}

// readLine returns the beginning of a refusal, in one line that is safe to print.
func readLine(body io.Reader) string {
	text, _ := io.ReadAll(io.LimitReader(body, maxRefusalBytes)) // the call has failed anyway
	return strings.Join(strings.FieldsFunc(string(text), func(r rune) bool { return !unicode.IsPrint(r) }), " ")
}

func (c *Channel) newRequest(ctx context.Context, url string, question any) (*http.Request, error) {
	token, err := c.cfg.Token(ctx)
	if err != nil {
		return nil, err
	}
	body, err := json.Marshal(question)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set(tokenHeader, token)
	return request, nil
}
