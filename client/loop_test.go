package client

import (
	"errors"
	"testing"
)

// After an error, nothing reads the answers to datagrams. A client that closed TCP would leave a healthy server.
func TestClientKeepsTCPAfterUDPSocketHasFailed(t *testing.T) {
	s := &session{udp: &udpChannel{hasServerAnswered: true}}
	l := &eventLoop{Client: &Client{}, activeSession: s}
	l.handleMessage(loopMessage{s, udpFailedEvent{errors.New("connection refused")}})
	if l.sendUDPHeartbeat(s) || s.udp.hasServerAnswered {
		t.Fatal("the session still counts on UDP")
	}
	l.handleMessage(loopMessage{event: tcpReleasedEvent{}})
	if s.isUDPOnly() {
		t.Error("the client has closed its TCP connection")
	}
}
