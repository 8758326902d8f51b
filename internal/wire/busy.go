package wire

// MaxFewConnections is the largest number of connections that counts as few. Only with so few does Rollcall
// look at each connection to rebalance them. A server with more reports no Observation.BusyConnections.
const MaxFewConnections = 200
