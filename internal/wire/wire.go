// Package wire defines what Rollcall adds to MQTT: topics, user properties, and the payloads of
// its own messages. It does no I/O. Package internal/mqtt reads and writes the packets.
package wire

import (
	"fmt"
	"strconv"
	"strings"
)

const (
	// TopicHeartbeat receives heartbeats that carry data, from any client.
	TopicHeartbeat = "$rollcall/beat"
	// TopicReport receives AgentReports. It requires the permission to report.
	TopicReport = "$rollcall/report"
	// TopicKeepAlive changes the heartbeat interval during a session, as with the MQTT broker
	// EMQX. The payload is a decimal number of seconds.
	TopicKeepAlive = "$SETOPTS/mqtt/keepalive"
)

// Names of Rollcall's MQTT 5 user properties. The packet types in parentheses are the ones that carry the
// property.
const (
	// PropServers (CONNACK, DISCONNECT) lists the servers to connect to, the best one first, as
	// FormatServers writes them.
	PropServers = "rollcall-servers"
	// PropRetryAfter (CONNACK, DISCONNECT) is how long the client must wait before it connects
	// again, in milliseconds.
	PropRetryAfter = "rollcall-retry-after"
	// PropPreviousServer (CONNECT) is the address of the server that the client has just left, a space, and
	// the reason: LeaveReasonTimedOut, LeaveReasonConnectionLost or LeaveReasonRedirected.
	PropPreviousServer = "rollcall-left"
	// PropRecentMoves (CONNECT) is how often the client has changed its server in the two minutes before this
	// connection. To even the load, a server picks the clients that have moved least.
	PropRecentMoves = "rollcall-moves"
	// PropProbeSession (CONNECT) marks the session as a health probe if its value is "1". The server doesn't
	// count, record, move or refuse such sessions. The client needs the permission to send reports.
	PropProbeSession = "rollcall-probe"
	// PropServer (CONNACK) is the server's "namespace/name".
	PropServer = "rollcall-server"
	// PropIncarnation (CONNACK) identifies the current run of the server's process.
	PropIncarnation = "rollcall-incarnation"
	// PropQueueDelay (PUBACK of a heartbeat) is the longest time that work waited in the server's
	// queues during the last second, in microseconds.
	PropQueueDelay = "rollcall-queue-delay"
	// PropSessionCount (PUBACK of a heartbeat) is the number of the server's sessions.
	PropSessionCount = "rollcall-sessions"
	// PropUnused (PUBACK of a probe's heartbeat) is "1" while the server has had no clients but Rollcall's own.
	PropUnused = "rollcall-unused"
	// PropUDPHeartbeats (CONNECT, CONNACK) negotiates heartbeats over UDP. The client requests them with the
	// value "1". The server answers with the UDP address and key (see ParseDatagramGrant), but only over
	// TLS.
	PropUDPHeartbeats = "rollcall-udp"
	// PropHeartbeatKey (CONNACK) is a key of HeartbeatKeySize bytes (base64url, unpadded) for this connection.
	// The server ignores heartbeats that aren't signed with it.
	PropHeartbeatKey = "rollcall-beat-key"
	// PropSignature (PUBLISH on TopicHeartbeat or TopicKeepAlive) is the client's time in Unix milliseconds,
	// a space, and the signature. The signature is the HMAC-SHA256 (base64url, unpadded) of the text
	// from AppendSignedHeader and the payload.
	PropSignature = "rollcall-signed"
	// PropNetwork and PropRegion (CONNECT) give the client's location, like the fields "network" and "region"
	// of a heartbeat.
	PropNetwork = "rollcall-network"
	PropRegion  = "rollcall-region"
	// PropWill (PUBLISH on a presence topic) marks the will of a client. Its value is the revision
	// at which the client went offline.
	PropWill = "rollcall-will"
	// PropEndLease (DISCONNECT) takes the client offline if its value is "1", even if its Presence keeps leases.
	PropEndLease = "rollcall-end-lease"
)

// Why a client left its last server (PropPreviousServer).
const (
	LeaveReasonTimedOut       = "late"     // the server answered later than the client's timeout
	LeaveReasonConnectionLost = "broken"   // the connection broke or was reset
	LeaveReasonRedirected     = "directed" // the server redirected the client (reason code 0x9C)
)

// ParseUserName splits an MQTT user name, "namespace/presence".
func ParseUserName(s string) (namespace, presence string, err error) {
	namespace, presence, ok := strings.Cut(s, "/")
	if !ok || namespace == "" || presence == "" || strings.Contains(presence, "/") {
		return "", "", fmt.Errorf("user name %q is not namespace/presence", s)
	}
	return namespace, presence, nil
}

// ServerHint is a server that a client can connect to. Load is the server's number of sessions as a
// percentage of its capacity, from 0 to 100.
type ServerHint struct {
	Address string
	Load    int
}

// FormatServers writes a list of servers, such as "10.0.0.1:1883=42,10.0.0.2:1883=57".
func FormatServers(servers []ServerHint) string {
	var b strings.Builder
	for i, s := range servers {
		if i > 0 {
			b.WriteByte(',')
		}
		fmt.Fprintf(&b, "%s=%d", s.Address, s.Load)
	}
	return b.String()
}

// ParseServers reads a list of servers. It skips entries that it can't read, so that an older
// client can use the list of a newer server.
func ParseServers(s string) []ServerHint {
	var servers []ServerHint
	for e := range strings.SplitSeq(s, ",") {
		address, load, ok := strings.Cut(e, "=")
		n, err := strconv.Atoi(load)
		if !ok || err != nil || address == "" {
			continue
		}
		servers = append(servers, ServerHint{Address: address, Load: min(max(n, 0), 100)})
	}
	return servers
}
