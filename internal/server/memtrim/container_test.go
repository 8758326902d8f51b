package memtrim

import (
	"testing"
	"testing/fstest"
)

func TestContainerLimit(t *testing.T) {
	for _, tt := range []struct {
		name, file, text string
		want             int64
	}{
		{"version 2 of cgroups has a limit", containerLimitFiles[0], "536870912\n", 512 << 20},
		{"version 1 has a limit", containerLimitFiles[1], "1048576\n", 1 << 20},
		{"the container has no limit", containerLimitFiles[0], "max\n", 0},
		{"the process runs outside a container", "other", "1", 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got, found := containerLimit(fstest.MapFS{tt.file: {Data: []byte(tt.text)}}); got != tt.want || found != (tt.want > 0) {
				t.Errorf("got %d, %v; want %d", got, found, tt.want)
			}
		})
	}
}
