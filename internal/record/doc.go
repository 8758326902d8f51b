// Package record defines the records that Rollcall keeps in etcd. Their JSON is part of the schema
// /rollcall/v1, so it must stay readable. Package store reads and writes them. This package does no I/O, so
// the controller's core can use the types without etcd's client.
package record
