package service

import (
	"context"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// echoStreamDesc describes a bidirectional stream. The server answers each message with its name.
var echoStreamDesc = grpc.StreamDesc{StreamName: "Talk", ServerStreams: true, ClientStreams: true}

const echoServiceName = "rollcall.e2e.Echo"

// serveGRPC serves the echo stream and the gRPC health service. Both use the same worker, so a hang affects
// both.
func serveGRPC(ctx context.Context, l net.Listener, name string, w *worker) error {
	s := grpc.NewServer()
	stream := echoStreamDesc
	stream.Handler = func(_ any, stream grpc.ServerStream) error {
		for {
			if err := stream.RecvMsg(&emptypb.Empty{}); err != nil {
				return err
			}
			if err := w.doWork(stream.Context(), defaultWorkUnits); err != nil {
				return err
			}
			if err := stream.SendMsg(wrapperspb.String(name)); err != nil {
				return err
			}
		}
	}
	s.RegisterService(&grpc.ServiceDesc{ServiceName: echoServiceName, HandlerType: (*any)(nil), Streams: []grpc.StreamDesc{stream}}, nil)
	healthpb.RegisterHealthServer(s, &healthServer{worker: w})
	defer context.AfterFunc(ctx, s.Stop)()
	return s.Serve(l)
}

type healthServer struct {
	healthpb.UnimplementedHealthServer
	worker *worker
}

// Check implements healthpb.HealthServer.
func (h *healthServer) Check(ctx context.Context, _ *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	if err := h.worker.doWork(ctx, defaultWorkUnits); err != nil {
		return nil, err
	}
	return &healthpb.HealthCheckResponse{Status: healthpb.HealthCheckResponse_SERVING}, nil
}

// grpcStreamClient sends its requests on one gRPC stream. grpc-go reconnects automatically.
type grpcStreamClient struct{ client *grpc.ClientConn }

func newGRPCStreamClient(dialer *trackingDialer, address string) (*grpcStreamClient, error) {
	// With "passthrough", the dialer resolves the address, as for the other protocols.
	client, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return dialer.dial(ctx, "tcp", address) }))
	if err != nil {
		return nil, err
	}
	return &grpcStreamClient{client}, nil
}

func (t *grpcStreamClient) close() { _ = t.client.Close() }

func (t *grpcStreamClient) openSession(ctx context.Context) (clientSession, error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := t.client.NewStream(ctx, &echoStreamDesc, "/"+echoServiceName+"/"+echoStreamDesc.StreamName)
	if err != nil {
		cancel()
		return nil, err
	}
	return &grpcSession{stream, cancel}, nil
}

type grpcSession struct {
	stream grpc.ClientStream
	cancel context.CancelFunc
}

func (c *grpcSession) sendRequest(context.Context) (string, error) {
	if err := c.stream.SendMsg(&emptypb.Empty{}); err != nil {
		return "", err
	}
	var pod wrapperspb.StringValue
	err := c.stream.RecvMsg(&pod)
	return pod.GetValue(), err
}

func (*grpcSession) done() <-chan struct{} { return nil }
func (c *grpcSession) end()                { c.cancel() }
