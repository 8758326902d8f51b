package outcomes

import (
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"testing"

	"github.com/cilium/ebpf"
)

// It compares what the kernel gets. The debug information differs with the system's headers.
func TestTheCommittedObjectMatchesItsSource(t *testing.T) {
	if _, err := exec.LookPath("clang-19"); err != nil || runtime.GOOS != "linux" {
		t.Skip("clang-19 is missing: run hack/test-packages as root")
	}
	path := filepath.Join(t.TempDir(), "outcomes.o")
	if out, err := exec.CommandContext(t.Context(), "../../hack/bpf", path).CombinedOutput(); err != nil {
		t.Fatalf("hack/bpf: %v\n%s", err, out)
	}
	if !reflect.DeepEqual(contentsOf(t, path), contentsOf(t, "bpf/outcomes.o")) {
		t.Error("bpf/outcomes.o is out of date: run make bpf")
	}
}

func contentsOf(t *testing.T, path string) map[string]any {
	spec, err := ebpf.LoadCollectionSpec(path)
	if err != nil {
		t.Fatal(err)
	}
	contents := map[string]any{}
	for name, p := range spec.Programs {
		var instructions [][]any
		for _, i := range p.Instructions {
			instructions = append(instructions, []any{i.OpCode, i.Dst, i.Src, i.Offset, i.Constant, i.Reference()})
		}
		contents[name] = instructions
	}
	for name, m := range spec.Maps {
		contents[name] = []any{m.Type, m.Flags, m.KeySize, m.ValueSize, m.MaxEntries}
	}
	return contents
}
