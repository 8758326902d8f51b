package session

import "testing"

func TestOnlyAnAppProtocolWithTLSDeclaresSessions(t *testing.T) {
	for appProtocol, want := range map[string]Kind{
		"kubernetes.io/wss": WebSocket, "WSS": WebSocket, "mqtts": MQTT, "secure-mqtt": MQTT,
		// A cleartext port can have requests too, and its bytes tell them apart.
		"kubernetes.io/ws": None, "mqtt": None, "https": None, "": None,
	} {
		if got := OfAppProtocol(appProtocol); got != want {
			t.Errorf("the appProtocol %q has the kind %d, want %d", appProtocol, got, want)
		}
	}
}
