// Package buffers bounds what the kernel keeps for the connections that the severer relays. With cgroups v2, socket buffers
// count toward the severer's memory limit, and Linux would let each grow to several MiB.
//
// Data that waits to be sent is limited to a few writes. Data on its way isn't limited, so a distant client gets its
// usual speed. The network's bandwidth bounds the sum of that.
//
// A connection begins with the receive window that Linux gives each new one. Most pass less than that. One that passes more
// gets its window from a Budget for the whole node. If that is used up, the connection gets a small window, and is slower.
package buffers
