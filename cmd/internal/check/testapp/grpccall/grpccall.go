// Package grpccall lets the client of package testapp make calls with grpc-go. It is separate, so that the kubectl
// plugin doesn't have to contain that library.
package grpccall

import (
	"context"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/rollcall-dev/rollcall/cmd/internal/check/testapp"
)

type channel struct{ *grpc.ClientConn }

// Open returns a channel with the library's default settings. It connects at its first call.
func Open(dial testapp.DialFunc) (testapp.Channel, error) {
	conn, err := grpc.NewClient("passthrough:///web", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx) }))
	return channel{conn}, err
}

func (c channel) Call(ctx context.Context) (string, error) {
	var name wrapperspb.StringValue
	err := c.Invoke(ctx, testapp.GRPCMethod, &emptypb.Empty{}, &name)
	return name.GetValue(), err
}
