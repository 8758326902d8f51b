// Package client keeps a Go program online in Rollcall. The client connects to one heartbeat server and sends
// heartbeats. If the server hangs, fails or asks it to leave, the client connects to another one.
//
// Dial waits until a server has accepted the client. New connects in the background. Config.OnEvent reports
// every change of the connection. Close takes the client offline at once.
//
// SetAttributes describes the client to others, and Watch reports which other clients are online. Phones call
// NetworkChanged, Foreground, Background and Wake. docs/go-sdk.md has a first program.
//
// The decisions are pure functions of a state, an event and the time: which server to try next, when to send
// a heartbeat, when to leave a server. They are in the types stateMachine, heartbeatTracker, intervalPolicy,
// serverPicker and watchCache. The type eventLoop does the I/O that they ask for. The client uses paho for
// MQTT packets. It doesn't use paho's reconnecting client (autopaho), because a server can't redirect
// autopaho to another server.
package client
