package history

import (
	"testing"

	"github.com/anishathalye/porcupine"
)

// timedOp returns an operation with its times of call and return.
func timedOp(call, returned int64, input any) porcupine.Operation {
	return porcupine.Operation{Input: input, Call: call, Return: returned}
}

func TestModelRejectsStaleWritesButAllowsTakeovers(t *testing.T) {
	const c = "c"
	online := func(number, base, server int) PutOp {
		return PutOp{Client: c, Number: number, Base: base, Server: server}
	}
	offline := func(number, base, server int) PutOp {
		return PutOp{Client: c, Number: number, Base: base, Server: server, Offline: true}
	}
	beat := func(server int) HeartbeatOp { return HeartbeatOp{Client: c, Server: server} }
	// The client connects to server 0, and then to server 1.
	moved := []porcupine.Operation{
		timedOp(0, 1, beat(0)), timedOp(0, 2, online(1, 0, 0)),
		timedOp(10, 11, beat(1)), timedOp(10, 12, online(2, 1, 1)),
	}
	for _, test := range []struct {
		name string
		ops  []porcupine.Operation
		want bool
	}{
		{"the new server replaces the record of a client that moves", nil, true},
		{"the old server writes again, and has read no new packet", []porcupine.Operation{timedOp(13, 20, online(3, 2, 0))}, false},
		{"the old server writes again, and has read a new packet", []porcupine.Operation{timedOp(13, 14, beat(0)), timedOp(13, 20, online(3, 2, 0))}, true},
		{"a packet is on its way to the old server while the new one writes", []porcupine.Operation{timedOp(9, 15, beat(0)), timedOp(9, 20, online(3, 2, 0))}, true},
		{"the old server read a packet before the new one wrote", []porcupine.Operation{timedOp(3, 5, beat(0)), timedOp(3, 20, online(3, 2, 0))}, false},
		{"the old server marks the client as offline", []porcupine.Operation{timedOp(13, 20, offline(3, 2, 0))}, false},
		{"the new server marks the client as offline", []porcupine.Operation{timedOp(13, 20, offline(3, 2, 1))}, true},
		{"the new server marks the client as offline twice", []porcupine.Operation{timedOp(13, 20, offline(3, 2, 1)), timedOp(13, 20, offline(4, 3, 1))}, false},
		{"a third server writes, and has read no packet", []porcupine.Operation{timedOp(13, 20, online(3, 2, 2))}, false},
		{"a server replaces a record that is no longer there", []porcupine.Operation{timedOp(13, 20, online(3, 1, 1))}, false},
		{"etcd is restored, and the old server marks the client as offline in its restored record", []porcupine.Operation{
			timedOp(13, 15, RestoreOp{Client: c, To: 1}), timedOp(16, 20, offline(3, 1, 0)),
		}, true},
		{"etcd is restored, and a server writes that has read no packet", []porcupine.Operation{
			timedOp(13, 14, online(3, 2, 1)), timedOp(15, 16, RestoreOp{Client: c, To: 1}), timedOp(17, 20, online(4, 1, 2)),
		}, false},
		{"etcd is wiped, and the client's server writes the record again", []porcupine.Operation{
			timedOp(13, 15, RestoreOp{Client: c}), timedOp(16, 20, online(3, 0, 1)),
		}, true},
		{"etcd is wiped, and a server writes that has read no packet", []porcupine.Operation{
			timedOp(13, 15, RestoreOp{Client: c}), timedOp(16, 20, online(3, 0, 2)),
		}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			all := append(append([]porcupine.Operation{}, moved...), test.ops...)
			if got := porcupine.CheckOperations(SessionModel(), all); got != test.want {
				t.Errorf("allowed by the model: %v, want %v", got, test.want)
			}
		})
	}
}
