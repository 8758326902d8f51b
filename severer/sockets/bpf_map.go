package sockets

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
)

// ForEachMapEntry visits each entry of an eBPF map, with few system calls. keys and values are the buffers for one call,
// and must have the same length. visit gets pointers into them, so it must not keep its arguments.
func ForEachMapEntry[K, V any](m *ebpf.Map, keys []K, values []V, visit func(*K, *V)) error {
	for cursor := new(ebpf.MapBatchCursor); ; {
		n, err := m.BatchLookup(cursor, keys, values, nil)
		for i := range n {
			visit(&keys[i], &values[i])
		}
		if errors.Is(err, ebpf.ErrKeyNotExist) {
			return nil
		} else if err != nil {
			return fmt.Errorf("list the eBPF map: %w", err)
		}
	}
}
