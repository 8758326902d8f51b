package cgroup

import (
	"testing"
	"testing/fstest"
	"time"
)

func TestInspectorReadsMemoryOfBothVersions(t *testing.T) {
	want := Usage{CPUTimeUsed: time.Second, MemoryUsed: 90, MemoryLimit: 100, MajorFaults: 7, Refaults: 30}
	for name, files := range map[string]map[string]string{
		"version 1": {
			"cpu/kubepods/podu/cpu.stat": "nr_periods 0\n", "cpuacct/kubepods/podu/cpuacct.usage": "1000000000\n",
			"memory/kubepods/podu/memory.usage_in_bytes": "90\n", "memory/kubepods/podu/memory.limit_in_bytes": "100\n",
			"memory/kubepods/podu/memory.stat": "pgmajfault 1\ntotal_pgmajfault 7\ntotal_workingset_refault_anon 10\ntotal_workingset_refault_file 20\n",
		},
		"version 2, with memory.high below a missing limit": {
			"cgroup.controllers": "cpu memory\n", "kubepods/podu/cpu.stat": "usage_usec 1000000\n",
			"kubepods/podu/memory.current": "90\n", "kubepods/podu/memory.max": "max\n", "kubepods/podu/memory.high": "100\n",
			"kubepods/podu/memory.stat": "pgmajfault 7\nworkingset_refault 30\n",
		},
	} {
		fsys := fstest.MapFS{}
		for file, content := range files {
			fsys[file] = &fstest.MapFile{Data: []byte(content)}
		}
		in, err := Inspect(fsys, "u", nil)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := in.Read(); err != nil || len(got) != 1 || got[0] != want {
			t.Errorf("%s: got %+v (error %v), want %+v", name, got, err, want)
		}
		clear(fsys)
		if _, err := in.Read(); err == nil {
			t.Errorf("%s: got no error for a cgroup that is gone", name)
		}
	}
}
