package prober

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"

	"github.com/rollcall-dev/rollcall/agent/probe"
)

// GRPCProbe calls the method grpc.health.v1.Health/Check.
type GRPCProbe struct {
	Address, Service string
	TLS              *tls.Config
}

// Multiplexes returns true, because HTTP/2 carries many requests on one connection.
func (g *GRPCProbe) Multiplexes() bool { return true }

// Open starts HTTP/2 on a connection.
func (g *GRPCProbe) Open(ctx context.Context, conn net.Conn) (ProbeFunc, error) {
	conn, err := startTLS(ctx, conn, g.TLS, "h2")
	if err != nil {
		return nil, err
	}
	//nolint:staticcheck // the replacement in net/http opens connections itself, but the probe must use conn
	transport := &http2.Transport{AllowHTTP: true, DisableCompression: true, MaxHeaderListSize: 16 << 10}
	cc, err := transport.NewClientConn(&frameCoalescingConn{Conn: conn}) //nolint:staticcheck // for the same reason
	if err != nil {
		return nil, classifyConnError(conn, fmt.Errorf("HTTP/2: %w", err))
	}
	request, err := proto.Marshal(&healthpb.HealthCheckRequest{Service: g.Service})
	if err != nil {
		return nil, err
	}
	framed := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(request)))
	framed = append(framed, request...)
	scheme := "http"
	if g.TLS != nil {
		scheme = "https"
	}
	hasAnswered := false
	return func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, scheme+"://"+g.Address+healthpb.Health_Check_FullMethodName, bytes.NewReader(framed))
		if err != nil {
			return err
		}
		req.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}, "User-Agent": {userAgent}}
		resp, err := cc.RoundTrip(req)
		if err != nil {
			if s := cc.State(); hasAnswered && (s.Closing || s.Closed) {
				err = io.EOF // Treat this as a normal close, because many applications close connections after a maximum age.
			}
			return classifyConnError(conn, err)
		}
		hasAnswered = true
		defer resp.Body.Close()
		body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes))
		if err != nil {
			return classifyConnError(conn, err)
		}
		return g.classifyResponse(resp, body)
	}, nil
}

// frameCoalescingConn sends the HTTP/2 HEADERS and DATA frames of a request in one packet, although the
// HTTP/2 transport writes them separately. If the application hangs, two small packets in flight cause a
// retransmission. That would look like packet loss and hide the hang (see minTimeBetweenRequests in package
// probe). The type needs no lock, because the transport makes one write at a time.
type frameCoalescingConn struct {
	net.Conn
	pendingHeaders []byte // sent with the next write
}

func (c *frameCoalescingConn) Write(b []byte) (int, error) {
	const typeOffset, flagsOffset = 3, 4 // positions in an HTTP/2 frame
	awaitsData := len(b) > flagsOffset && http2.FrameType(b[typeOffset]) == http2.FrameHeaders && !http2.Flags(b[flagsOffset]).Has(http2.FlagHeadersEndStream)
	c.pendingHeaders = append(c.pendingHeaders, b...)
	if awaitsData {
		return len(b), nil
	}
	_, err := c.Conn.Write(c.pendingHeaders)
	c.pendingHeaders = c.pendingHeaders[:0]
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

// classifyResponse returns nil if a gRPC health response says SERVING, and otherwise an ApplicationError or an
// InconclusiveError. The gRPC status is in the trailer, or in the header if the response has no message.
func (g *GRPCProbe) classifyResponse(resp *http.Response, body []byte) error {
	rejected := func(format string, a ...any) error {
		return &probe.InconclusiveError{PodAnswered: true, Reason: fmt.Sprintf(format, a...)}
	}
	switch code := resp.StatusCode; {
	case code >= 500:
		return &ApplicationError{"HTTP " + strconv.Itoa(code)}
	case code != http.StatusOK:
		return rejected("it answers HTTP %s, not gRPC: check servers.port, and what stands between the agents and the server", statusLine(code))
	}
	status := resp.Trailer.Get("Grpc-Status")
	if status == "" {
		status = resp.Header.Get("Grpc-Status")
	}
	n, err := strconv.ParseUint(status, 10, 32)
	if err != nil {
		return rejected("it answers without a gRPC status: check servers.port")
	}
	switch code := codes.Code(n); code {
	case codes.OK:
	case codes.Unknown, codes.DeadlineExceeded, codes.Internal, codes.Unavailable, codes.DataLoss:
		return &ApplicationError{"status " + code.String()}
	case codes.Unimplemented:
		return rejected("it has no health service: register grpc.health.v1.Health in the server, or use another kind of servers.probe")
	case codes.NotFound:
		return rejected("its health service doesn't know the probe's service: set servers.probe.grpc.service to one that it reports")
	case codes.ResourceExhausted:
		return rejected("it limits the rate of requests (status %v): exempt grpc.health.v1.Health from the limit", code)
	default:
		return rejected("it refuses the health check (status %v): allow grpc.health.v1.Health/Check without a credential", code)
	}
	var answer healthpb.HealthCheckResponse
	if len(body) < 5 || body[0] != 0 || proto.Unmarshal(body[5:], &answer) != nil {
		return rejected("its answer is no health message: check what the server registers as grpc.health.v1.Health")
	}
	switch answer.Status {
	case healthpb.HealthCheckResponse_SERVING:
		return nil
	case healthpb.HealthCheckResponse_NOT_SERVING:
		return &ApplicationError{answer.Status.String()}
	}
	return rejected("its health service reports %v for service %q: set servers.probe.grpc.service to one that it reports", answer.Status, g.Service)
}
