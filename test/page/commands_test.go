package page

import (
	"fmt"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/test/harness"
)

// BenchmarkCommands times the plugin from its start to its exit. One namespace has all Services, each with three pods, and a
// tenth of them are slow. The API server, the controller and the severers are imitations.
func BenchmarkCommands(b *testing.B) {
	plugin := harness.Build(b, "cmd/kubectl-presence")
	for _, services := range []int{100, 1000} {
		c := &fakeCluster{}
		for i := range services {
			c.add(fmt.Sprint("shop/web-", i), 3, 100, 10, "")
		}
		for i := 0; i < services; i += 10 {
			c.slowDown(fmt.Sprint("shop/web-", i))
		}
		kubeconfig := c.start(b)
		for _, command := range []string{"why", "why svc/web-0", "top", "check", "hangs"} {
			b.Run(fmt.Sprintf("%s/services=%d", command, services), func(b *testing.B) {
				harness.TimeCommand(b, plugin, append(strings.Fields(command), "-n", "shop", "--kubeconfig", kubeconfig)...)
			})
		}
	}
}
