package server

import (
	"log/slog"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/refusals"
)

// fixHintsForRefusedConnect maps each persistent reason for refusing a client to advice on how to fix it. Only these
// refusals are logged at the default level.
var fixHintsForRefusedConnect = map[refusals.Reason]string{
	refusals.Address:      "raise --connections-per-address (Helm value server.limits.connectionsPerAddress) if many clients share this address",
	refusals.ClientID:     "change the client ID in the client's configuration",
	refusals.Credentials:  "give the client a valid token, see docs/reference/access.md",
	refusals.Full:         "add heartbeat servers, or raise --capacity (Helm value server.capacity)",
	refusals.Listener:     "add heartbeat servers, or raise the listener's limit",
	refusals.Presence:     "create the Presence, or correct its name in the client's configuration",
	refusals.PresenceFull: "add heartbeat servers, or raise --sessions-per-presence (Helm value server.limits.sessionsPerPresence)",
	refusals.Principal:    "give each client an ID of its own",
	refusals.Signature:    "let the client use MQTT 5, or remove clients.signedBeats from the Presence",
	refusals.TooLarge:     "give the client a smaller token: CONNECT may have 16 KiB",
	refusals.Unauthorized: "grant the permission, or correct the client ID, see docs/reference/access.md",
	refusals.UserName:     "set the client's MQTT user name to NAMESPACE/NAME of its Presence",
	refusals.Version:      "let the client use MQTT 3.1.1 or 5",
	refusals.Will:         "correct the client's will: see docs/reference/mqtt.md",
}

// fixHintsForDroppedMessage maps each reason for dropping a message to advice on how to fix it.
var fixHintsForDroppedMessage = map[refusals.Reason]string{
	refusals.Topic: "Rollcall passes no messages on: let the client publish to your MQTT broker",
	refusals.Filter: "Rollcall passes no messages on: let the client subscribe at your MQTT broker, or to " +
		wire.TopicPresence + "NAMESPACE/PRESENCE/+",
	refusals.Unauthorized:  "grant the client's user the verb it needs on presences/clients (watch to subscribe, report for agents)",
	refusals.Subscriptions: "subscribe to all clients of a Presence instead of single ones",
	refusals.TooLarge:      "send less data",
	refusals.Will:          "correct the topic of the will, or send the will to your MQTT broker",
}

// warnRefusedConnect logs a warning about a refused CONNECT, together with a hint on how to fix the cause. It
// logs nothing if there is no hint for the cause.
func (p *clientPeer) warnRefusedConnect(r refusal) {
	remedy := fixHintsForRefusedConnect[r.cause]
	if p.session != nil || remedy == "" {
		return
	}
	if log := p.refusalWarningLogger(r); log != nil {
		log.Warn("Client was refused, and will be until the cause is removed", "remedy", remedy)
	}
}

// logDroppedMessage counts and logs a message that the server discards. The client stays connected.
func (p *clientPeer) logDroppedMessage(topic string, r refusal) {
	p.server.refusalLog.Count(r.cause)
	log := p.refusalWarningLogger(r)
	if log == nil {
		return
	}
	if remedy := fixHintsForDroppedMessage[r.cause]; remedy != "" {
		log = log.With("remedy", remedy)
	}
	log.Warn("Message was dropped, its client stays connected", "topic", truncateTopic(topic))
}

// refusalWarningLogger returns a logger with the details of a refusal, or nil if the warning is rate-limited.
func (p *clientPeer) refusalWarningLogger(r refusal) *slog.Logger {
	key := p.sessionKey()
	log := p.server.refusalLog.Warner(r.cause, key.Namespace+"/"+key.Presence+"/"+key.Client)
	if log == nil {
		return nil
	}
	return log.With("client", key.Client, "remote", p.link.Remote(), "presence", p.presenceName(), "reason", r.cause, "detail", r.detail)
}
