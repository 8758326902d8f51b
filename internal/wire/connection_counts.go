package wire

// MaxFewConnections is the largest number of connections that counts as few. Only with so few does Rollcall
// look at each connection to rebalance them. A pod with more reports no Observation.BusyConnections.
const MaxFewConnections = 200

// LargeCountChangeDivisor says when a severer hurries to report Observation.Connections: after a change by
// 1/LargeCountChangeDivisor. So the real count can differ from the report by that much.
const LargeCountChangeDivisor = 10
