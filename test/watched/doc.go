// Package watched measures what Rollcall costs the clients of a server that handles one connection at a
// time. `make measure NAME=watched` runs it.
package watched
