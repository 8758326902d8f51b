//go:build tools

package main

// This import keeps etcd's server in go.mod, at the same version as etcd's client.
import _ "go.etcd.io/etcd/server/v3/etcdmain"
