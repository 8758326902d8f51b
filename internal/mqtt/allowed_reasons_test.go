package mqtt

import (
	"slices"
	"testing"
)

// The reason codes that MQTT 5 allows a server to send, by packet: tables 3-1 (CONNACK), 3-4
// (PUBACK), 3-5 (PUBREC), 3-8 (SUBACK), 3-9 (UNSUBACK) and 3-10 (DISCONNECT).
var standardReasonCodes = map[PacketType][]byte{
	CONNACK: {
		0x00, 0x80, 0x81, 0x82, 0x83, 0x84, 0x85, 0x86, 0x87, 0x88, 0x89, 0x8a, 0x8c, 0x90, 0x95, 0x97, 0x99, 0x9a, 0x9b, 0x9c, 0x9d, 0x9f,
	},
	PUBACK:   {0x00, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99},
	PUBREC:   {0x00, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99},
	SUBACK:   {0x00, 0x01, 0x02, 0x80, 0x83, 0x87, 0x8f, 0x91, 0x97, 0x9e, 0xa1, 0xa2},
	UNSUBACK: {0x00, 0x11, 0x80, 0x83, 0x87, 0x8f, 0x91},
	DISCONNECT: {
		0x00, 0x80, 0x81, 0x82, 0x83, 0x87, 0x89, 0x8b, 0x8d, 0x8e, 0x8f, 0x90, 0x93, 0x94, 0x95, 0x96, 0x97, 0x98, 0x99, 0x9a, 0x9b, 0x9c,
		0x9d, 0x9e, 0x9f, 0xa0, 0xa1, 0xa2,
	},
}

func TestPacketsHaveOnlyReasonCodesOfTheStandard(t *testing.T) {
	for r := range reasonNames {
		for packet, allowed := range standardReasonCodes {
			sent := r.NearestAllowedIn(packet)
			if !slices.Contains(allowed, byte(sent)) {
				t.Errorf("%v in %v is sent as %#x", r, packet, byte(sent))
			}
			if sent.IsError() != r.IsError() {
				t.Errorf("%v in %v is sent as %v", r, packet, sent)
			}
		}
		if b := (Connack{Version: V5, Reason: r}).Append(nil, 0); !slices.Contains(standardReasonCodes[CONNACK], b[3]) {
			t.Errorf("CONNACK has the code %#x", b[3])
		}
		if b := (ServerDisconnect{Reason: r}).Append(nil, 0); !slices.Contains(standardReasonCodes[DISCONNECT], b[2]) {
			t.Errorf("DISCONNECT has the code %#x", b[2])
		}
		if b := (Puback{PacketID: 1, Reason: r}).Append(nil, V5, 0); len(b) > 4 && !slices.Contains(standardReasonCodes[PUBACK], b[4]) {
			t.Errorf("PUBACK has the code %#x", b[4])
		}
	}
	if got := ServerShuttingDown.NearestAllowedIn(CONNACK); got != ServerUnavailable {
		t.Errorf("a new client of a stopping server gets %v", got)
	}
}

func TestParseConnectReadsMQTT31(t *testing.T) {
	body := "\x00\x06MQIsdp\x03\xc2\x00\x1e\x00\x01c\x00\x02im\x00\x01p"
	b := appendFrame(nil, CONNECT, []byte(body), nil)
	if v := PeekVersion(b[:12]); v != V31 {
		t.Errorf("version %d", v)
	}
	c, err := ParseConnect(b)
	if err != nil || c.Version != V31 || c.ClientID != "c" || c.UserName != "im" || string(c.Password) != "p" || c.KeepAlive != 30 || !c.CleanStart {
		t.Errorf("%+v, %v", c, err)
	}
	// In version 3.1, the user name and the password can be missing although the flags announce them.
	c, err = ParseConnect(appendFrame(nil, CONNECT, []byte(body[:len("\x00\x06MQIsdp\x03\xc2\x00\x1e\x00\x01c")]), nil))
	if err != nil || c.HasUserName || c.HasPassword {
		t.Errorf("without user name and password: %+v, %v", c, err)
	}
}
