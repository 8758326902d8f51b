package prober

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestParseReadsAnswersOfServer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		frame []byte
		want  answerPacket
	}{
		"CONNACK": {
			mqtt.Connack{Version: mqtt.V5, UserProperties: []mqtt.UserProperty{{Name: wire.PropIncarnation, Value: "uid.1"}}}.Append(nil, 0),
			answerPacket{kind: probe.KindConnect, serverIncarnation: "uid.1", serverQueueDelay: -1},
		},
		"CONNACK that refuses": {
			mqtt.Connack{Version: mqtt.V5, Reason: mqtt.ServerBusy, UserProperties: []mqtt.UserProperty{{Name: wire.PropRetryAfter, Value: "1500"}}}.Append(nil, 0),
			answerPacket{kind: probe.KindConnect, reasonCode: byte(mqtt.ServerBusy), retryAfter: 1500 * time.Millisecond, serverQueueDelay: -1},
		},
		"PINGRESP": {mqtt.PingResp, answerPacket{kind: probe.KindPing, serverQueueDelay: -1}},
		"PUBACK":   {mqtt.Puback{PacketID: 7}.Append(nil, mqtt.V5, 0), answerPacket{kind: probe.KindHeartbeat, packetID: 7, serverQueueDelay: -1}},
		"PUBACK with vitals": {
			mqtt.Puback{PacketID: 8, UserProperties: []mqtt.UserProperty{{Name: wire.PropQueueDelay, Value: "2500"}}}.Append(nil, mqtt.V5, 0),
			answerPacket{kind: probe.KindHeartbeat, packetID: 8, serverQueueDelay: 2500 * time.Microsecond},
		},
		"PUBACK with invalid vitals": {
			mqtt.Puback{PacketID: 9, UserProperties: []mqtt.UserProperty{{Name: wire.PropQueueDelay, Value: "-1"}}}.Append(nil, mqtt.V5, 0),
			answerPacket{kind: probe.KindHeartbeat, packetID: 9, serverQueueDelay: -1},
		},
		"DISCONNECT": {mqtt.ServerDisconnect{Reason: mqtt.ServerShuttingDown}.Append(nil, 0), answerPacket{isDisconnect: true, reasonCode: byte(mqtt.ServerShuttingDown), serverQueueDelay: -1}},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := parseAnswerPacket(c.frame)
			if err != nil {
				t.Fatal(err)
			}
			if string(c.frame) != string(mqtt.PingResp) {
				clear(c.frame) // the next read reuses the frame, so the packet must not share its memory
			}
			if *got != c.want {
				t.Errorf("got %+v, want %+v", *got, c.want)
			}
		})
	}
}

// FuzzParse checks that parseAnswerPacket accepts any bytes without a panic.
func FuzzParse(f *testing.F) {
	for _, b := range [][]byte{
		mqtt.PingResp, {0x20, 0x03, 0, 0, 0}, {0x40, 0x02, 0, 1}, {0x40, 0x04, 0, 1, 0, 0}, {0xe0, 0x00}, {0x20, 0x00}, {0x40, 0x80, 0x00},
		mqtt.Connack{Version: mqtt.V5, UserProperties: []mqtt.UserProperty{{Name: wire.PropIncarnation, Value: "uid.1"}}}.Append(nil, 0),
	} {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		n, err := mqtt.PacketLength(b, maxMQTTPacketBytes)
		if err != nil || n == 0 {
			return
		}
		if p, err := parseAnswerPacket(b[:n]); err == nil && p != nil && p.retryAfter < 0 {
			t.Errorf("%x: got a wait of %v", b, p.retryAfter)
		}
	})
}

func TestConnectionErrorsAreClassified(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]probe.DialResult{
		nil:                      probe.DialConnected,
		syscall.ECONNREFUSED:     probe.DialRefused,
		syscall.ECONNRESET:       probe.DialRefused,
		syscall.EHOSTUNREACH:     probe.DialFailed,
		syscall.ETIMEDOUT:        probe.DialFailed,
		context.DeadlineExceeded: probe.DialFailed,
		syscall.ENETUNREACH:      probe.DialLocalError,
		syscall.EMFILE:           probe.DialLocalError,
		syscall.EADDRNOTAVAIL:    probe.DialLocalError,
	} {
		wrapped := err
		if err != nil {
			wrapped = fmt.Errorf("dial: %w", os.NewSyscallError("connect", err))
		}
		if got := classifyDialError(wrapped); got != want {
			t.Errorf("%v: %v, want %v", err, got, want)
		}
	}
	for err, want := range map[error]bool{io.EOF: true, syscall.ECONNRESET: true, errors.New("malformed"): false, os.ErrClosed: false} {
		if got := isClosedByPeer(err); got != want {
			t.Errorf("%v: caused by the peer: got %v, want %v", err, got, want)
		}
	}
}
