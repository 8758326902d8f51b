package failover

import (
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// heartbeatServer returns a server from which no client has moved yet.
func heartbeatServer(info evidence.ServerInfo) *HeartbeatServer {
	return &HeartbeatServer{ServerInfo: info, TakeoversFrom: func(string) record.TakeoverCounts { return record.TakeoverCounts{} }}
}

func (in *StepInput) heartbeatServer() *HeartbeatServer { return in.Server.(*HeartbeatServer) }

// pod returns the input's server as a pod. The first call replaces a heartbeat server with an equal pod.
func (in *StepInput) pod() *Pod {
	pod, isPod := in.Server.(*Pod)
	if !isPod {
		pod = &Pod{Instance: in.Server.instance()}
		in.Server = pod
	}
	return pod
}
