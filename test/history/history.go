// Package history checks that no heartbeat server overwrites the session of a client that has
// moved to another server. The tests run real servers, clients and an etcd, and cause random
// faults. They record the packets of the clients and the writes that etcd accepted. The library
// porcupine then searches for an order of these operations that SessionModel allows. If a server has
// overwritten a session wrongly, there is none.
package history

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// MaxServerProcesses is the maximum number of server processes in one history. A server that is killed
// and started again counts twice.
const MaxServerProcesses = 16

// HeartbeatOp is a packet from a client to a server. The server read it at some time between the call
// and the return of the operation, or never.
type HeartbeatOp struct {
	Client string
	Server int // the ID of the server process, from 0
}

// PutOp is a write of a client's record that etcd accepted.
type PutOp struct {
	Client string
	// Number counts all puts, from 1. Base is the Number of the record that this put replaced, or 0 if there
	// was none.
	Number, Base int
	Server       int
	Offline      bool
}

// RestoreOp is a restart of etcd from a backup.
type RestoreOp struct {
	Client string
	// To is the Number of the client's record in the backup, or 0 if there is none. Server and Offline are
	// those of that record.
	To      int
	Server  int
	Offline bool
}

// sessionState is the model's state for one client.
type sessionState struct {
	currentPutNumber int // the Number of the client's record in etcd, or 0 if there is none
	ownerServer      int
	isOffline        bool
	// putNumberAtLastHeartbeat holds, for each server, the PutOp.Number of the record that was in etcd when
	// that server last read a packet from the client, plus 1. Zero means that the server never read a packet.
	putNumberAtLastHeartbeat [MaxServerProcesses]int
}

// SessionModel returns the rules for session records. Another server may replace a record only if it has read
// a packet from the client since that record was written. Only the server in the record may mark the client
// as offline.
func SessionModel() porcupine.Model {
	return porcupine.Model{
		Partition: partitionByClient,
		Init:      func() any { return sessionState{} },
		Step: func(previous, input, _ any) (bool, any) {
			s := previous.(sessionState)
			switch op := input.(type) {
			case HeartbeatOp:
				s.putNumberAtLastHeartbeat[op.Server] = s.currentPutNumber + 1
			case RestoreOp:
				s.currentPutNumber, s.ownerServer, s.isOffline = op.To, op.Server, op.Offline
				// A server that read a packet after the restored record was written may still replace that
				// record.
				for i, h := range s.putNumberAtLastHeartbeat {
					s.putNumberAtLastHeartbeat[i] = min(h, op.To+1)
				}
			case PutOp:
				if !s.allowsPut(op) {
					return false, previous
				}
				s.currentPutNumber, s.ownerServer, s.isOffline = op.Number, op.Server, op.Offline
			}
			return true, s
		},
		DescribeOperation: func(input, _ any) string { return describeOperation(input) },
		DescribeState:     func(s any) string { return fmt.Sprintf("%+v", s) },
	}
}

func (s sessionState) allowsPut(op PutOp) bool {
	isOwner := s.currentPutNumber != 0 && s.ownerServer == op.Server
	switch {
	case op.Base != s.currentPutNumber:
		return false
	case op.Offline:
		return isOwner && !s.isOffline
	case isOwner:
		return true
	}
	return s.putNumberAtLastHeartbeat[op.Server] > s.currentPutNumber
}

func partitionByClient(all []porcupine.Operation) [][]porcupine.Operation {
	indexByClient := map[string]int{}
	var parts [][]porcupine.Operation
	for _, op := range all {
		client := clientOf(op.Input)
		i, known := indexByClient[client]
		if !known {
			i = len(parts)
			indexByClient[client], parts = i, append(parts, nil)
		}
		parts[i] = append(parts[i], op)
	}
	return parts
}

func clientOf(input any) string {
	switch op := input.(type) {
	case HeartbeatOp:
		return op.Client
	case PutOp:
		return op.Client
	case RestoreOp:
		return op.Client
	}
	panic(fmt.Sprintf("history: %T is no operation", input))
}

func describeOperation(input any) string {
	switch op := input.(type) {
	case HeartbeatOp:
		return fmt.Sprintf("beat %s → %d", op.Client, op.Server)
	case PutOp:
		status := "online"
		if op.Offline {
			status = "offline"
		}
		return fmt.Sprintf("put %s: #%d over #%d, %s at %d", op.Client, op.Number, op.Base, status, op.Server)
	case RestoreOp:
		return fmt.Sprintf("restore %s: #%d", op.Client, op.To)
	}
	return ""
}
