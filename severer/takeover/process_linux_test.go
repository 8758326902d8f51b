package takeover

import (
	"errors"
	"os"
	"strconv"
	"testing"
)

func TestCheckReadsYamasScope(t *testing.T) {
	for scope, isAllowed := range map[string]bool{"2\n": true, "3\n": false} {
		proc := t.TempDir()
		must(t, errors.Join(os.Symlink(strconv.Itoa(os.Getpid()), proc+"/self"), os.MkdirAll(proc+"/sys/kernel/yama", 0o700)))
		must(t, os.WriteFile(proc+"/sys/kernel/yama/ptrace_scope", []byte(scope), 0o600))
		if err := Check(proc); (err == nil) != isAllowed {
			t.Errorf("With the scope %q, got %v", scope, err)
		}
	}
}
