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

	"github.com/rollcall-dev/rollcall/internal/probe"
)

// GRPC calls the method grpc.health.v1.Health/Check.
type GRPC struct {
	Address, Service string
	TLS              *tls.Config
}

// Multiplexes returns true, because HTTP/2 carries many requests on one connection.
func (g *GRPC) Multiplexes() bool { return true }

// Open starts HTTP/2 on a connection.
func (g *GRPC) Open(ctx context.Context, conn net.Conn) (Asker, error) {
	conn, err := overTLS(ctx, conn, g.TLS, "h2")
	if err != nil {
		return nil, err
	}
	//nolint:staticcheck // the replacement in net/http opens connections itself, but the probe must use conn
	transport := &http2.Transport{AllowHTTP: true, DisableCompression: true, MaxHeaderListSize: 16 << 10}
	cc, err := transport.NewClientConn(&whole{Conn: conn}) //nolint:staticcheck // for the same reason
	if err != nil {
		return nil, unanswered(conn, fmt.Errorf("HTTP/2: %w", err))
	}
	question, err := proto.Marshal(&healthpb.HealthCheckRequest{Service: g.Service})
	if err != nil {
		return nil, err
	}
	framed := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(question)))
	framed = append(framed, question...)
	scheme := "http"
	if g.TLS != nil {
		scheme = "https"
	}
	answered := false
	return func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, scheme+"://"+g.Address+healthpb.Health_Check_FullMethodName, bytes.NewReader(framed))
		if err != nil {
			return err
		}
		req.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}, "User-Agent": {userAgent}}
		resp, err := cc.RoundTrip(req)
		if err != nil {
			if s := cc.State(); answered && (s.Closing || s.Closed) {
				err = io.EOF // many servers close connections of a certain age
			}
			return unanswered(conn, err)
		}
		answered = true
		defer resp.Body.Close()
		body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
		if err != nil {
			return unanswered(conn, err)
		}
		return g.understand(resp, body)
	}, nil
}

// whole sends the HEADERS and the DATA of a request in one packet. The HTTP/2 transport writes them
// separately. If the server then hangs, two small packets in flight look like lost packets, which
// would excuse it (see apart in package probe). The transport makes one write at a time.
type whole struct {
	net.Conn
	headers []byte // HEADERS that wait for the next write
}

func (w *whole) Write(b []byte) (int, error) {
	const kind, flags = 3, 4 // positions in an HTTP/2 frame
	alone := len(b) > flags && http2.FrameType(b[kind]) == http2.FrameHeaders && !http2.Flags(b[flags]).Has(http2.FlagHeadersEndStream)
	w.headers = append(w.headers, b...)
	if alone {
		return len(b), nil
	}
	_, err := w.Conn.Write(w.headers)
	w.headers = w.headers[:0]
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

// understand reads an answer: a status and one message. Without a message, the status is in the
// header, otherwise in the trailer.
func (g *GRPC) understand(resp *http.Response, body []byte) error {
	refused := func(format string, a ...any) error {
		return &probe.Unaskable{Answered: true, Why: fmt.Sprintf(format, a...)}
	}
	switch code := resp.StatusCode; {
	case code >= 500:
		return &WrongAnswer{"HTTP " + strconv.Itoa(code)}
	case code != http.StatusOK:
		return refused("it answers HTTP %s, not gRPC: check servers.port, and what stands between the agents and the server", named(code))
	}
	status := resp.Trailer.Get("Grpc-Status")
	if status == "" {
		status = resp.Header.Get("Grpc-Status")
	}
	n, err := strconv.ParseUint(status, 10, 32)
	if err != nil {
		return refused("it answers without a gRPC status: check servers.port")
	}
	switch code := codes.Code(n); code {
	case codes.OK:
	case codes.Unknown, codes.DeadlineExceeded, codes.Internal, codes.Unavailable, codes.DataLoss:
		return &WrongAnswer{"status " + code.String()}
	case codes.Unimplemented:
		return refused("it has no health service: register grpc.health.v1.Health in the server, or use another kind of servers.probe")
	case codes.NotFound:
		return refused("its health service doesn't know service %q: set servers.probe.grpc.service to one that it reports", g.Service)
	case codes.ResourceExhausted:
		return refused("it limits the rate of requests (status %v): exempt grpc.health.v1.Health from the limit", code)
	default:
		return refused("it refuses the health check (status %v): allow grpc.health.v1.Health/Check without a credential", code)
	}
	var answer healthpb.HealthCheckResponse
	if len(body) < 5 || body[0] != 0 || proto.Unmarshal(body[5:], &answer) != nil {
		return refused("its answer is no health message: check what the server registers as grpc.health.v1.Health")
	}
	switch answer.Status {
	case healthpb.HealthCheckResponse_SERVING:
		return nil
	case healthpb.HealthCheckResponse_NOT_SERVING:
		return &WrongAnswer{answer.Status.String()}
	}
	return refused("its health service reports %v for service %q: set servers.probe.grpc.service to one that it reports", answer.Status, g.Service)
}
