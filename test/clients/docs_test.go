package clients

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/docs"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/testport"
)

// clientCodePattern matches code blocks that connect to a heartbeat server.
var clientCodePattern = regexp.MustCompile(`client\.Dial\(|\bc\.Watch\(|paho\.mqtt|mqtt\.connect\(|(?m)^\s*mosquitto_|(?m)^\s*curl .*`)

// readCodeBlocks returns the code blocks of all pages. The programs that the guide for MQTT clients links to count
// as its blocks.
func readCodeBlocks(t *testing.T) []docs.CodeBlock {
	t.Helper()
	root, err := assets.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	all, err := docs.ReadCodeBlocks(root)
	if err != nil {
		t.Fatal(err)
	}
	for _, program := range []struct{ language, file string }{{"python", "watcher.py"}, {"js", "watcher.mjs"}} {
		code, err := os.ReadFile(filepath.Join(root, "docs/examples/watcher", program.file))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, docs.CodeBlock{Page: "docs/mqtt-clients.md", Language: program.language, Code: string(code)})
	}
	return all
}

// Every client in the documentation runs exactly as it is written there: with the permissions
// that the documentation grants, at the names and ports that it mentions, and with the files
// that it mounts.
func TestClientExamplesInDocsWork(t *testing.T) {
	c := newTestCluster(t, nil)
	all := readCodeBlocks(t)
	for _, b := range all {
		switch {
		case strings.HasPrefix(b.Page, "docs/mqtt-clients") && strings.Contains(b.Code, "kind: RoleBinding"):
			c.kubectl(t, b.Code, "apply", "-f", "-")
		case b.Page == "docs/reference/access.md" && strings.Contains(b.Code, "create rolebinding"):
			c.runShell(t, b.Code)
		}
	}
	c.waitUntilAuthorized(t, "workers", "worker")
	c.waitUntilAuthorized(t, "android", "app")

	goProgram := ""
	for _, x := range []struct {
		page, language string
		account        string // the ServiceAccount whose token is mounted
		podName        string
		wantOutput     string
		run            func(t *testing.T, code string, w podSandbox) *programOutput
	}{
		{"docs/mqtt-clients.md", "python", "worker", "worker-1", `^online:.* worker-1`, func(t *testing.T, code string, w podSandbox) *programOutput {
			return w.startProgram(t, harness.RequirePython(t, pahoModule), "-c", code)
		}},
		{"docs/mqtt-clients.md", "js", "worker", "worker-2", `^online:.* worker-2`, func(t *testing.T, code string, w podSandbox) *programOutput {
			return w.startProgram(t, "node", writeNodeScript(t, code))
		}},
		{"docs/mqtt-clients.md", "sh", "worker", "worker-3", `^\{"client":"worker-6d9f7c5b8-q8v7n","state":"offline"`, func(t *testing.T, code string, w podSandbox) *programOutput {
			harness.RequireProgram(t, "mosquitto_sub")
			return w.startProgram(t, "sh", "-c", code)
		}},
		{"docs/go-sdk.md", "go", "worker", "worker-7d4f-x2x", `^worker-7d4f-x2x true \d+`, func(t *testing.T, code string, w podSandbox) *programOutput {
			goProgram += code // the second block uses the client of the first
			if !strings.Contains(goProgram, "client.Dial") || !strings.Contains(goProgram, "c.Watch") {
				return nil
			}
			return w.startProgram(t, buildSDKProgram(t, goProgram))
		}},
		{"docs/reference/mqtt.md", "sh", "app", "phone-1", `"server":"rollcall-system/server-0"`, func(t *testing.T, code string, w podSandbox) *programOutput {
			harness.RequireProgram(t, "curl")
			return w.startProgram(t, "sh", "-c", "cd /run/rollcall && TOKEN=secret && "+code)
		}},
	} {
		var examples []string
		all = slices.DeleteFunc(all, func(b docs.CodeBlock) bool {
			isExample := b.Page == x.page && b.Language == x.language && clientCodePattern.MatchString(b.Code)
			if isExample {
				examples = append(examples, b.Code)
			}
			return isExample
		})
		t.Run(x.page+" "+x.language, func(t *testing.T) {
			w := c.newPodSandbox(t, x.account, x.podName)
			ran := 0
			for _, code := range examples {
				if o := x.run(t, code, w); o != nil {
					o.waitForLine(x.wantOutput)
					ran++
				}
			}
			if ran == 0 {
				t.Error("the page has no such example any more: take it out of this test")
			}
		})
	}
	for _, b := range all {
		if clientCodePattern.MatchString(b.Code) && b.Page != "docs/browsers.md" { // test/page runs that one in Chromium
			t.Errorf("no test runs this client of %s:\n%s", b, b.Code)
		}
	}
}

// buildSDKProgram compiles statements that use the SDK.
func buildSDKProgram(t *testing.T, statements string) string {
	t.Helper()
	dir := t.TempDir()
	source := "package main\n\nimport (\n\t\"context\"\n\t\"fmt\"\n\t\"os\"\n\n\t\"github.com/rollcall-dev/rollcall/client\"\n)\n\n" +
		"func main() {\n\tif err := run(context.Background()); err != nil {\n\t\tfmt.Println(err)\n\t}\n}\n\n" +
		"func run(ctx context.Context) error {\n" + statements + "\nreturn nil\n}\n"
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	root, err := assets.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, "program")
	startProgram(t, []string{"CGO_ENABLED=0"}, "go", "build", "-C", root, "-o", program, filepath.Join(dir, "main.go")).waitForLine("^it ended well")
	return program
}

// podSandbox imitates what a pod sees of its cluster: the DNS names of Services, and mounted files.
type podSandbox struct {
	filesDir string // a directory with ca.crt, token and hosts
	env      []string
}

// enterSandboxScript mounts the files of a podSandbox and runs a program. It runs in a new mount namespace,
// so that the mounts don't change this machine.
const enterSandboxScript = `mount -t tmpfs tmpfs /run && mkdir /run/rollcall && cp "$ROLLCALL_FILES"/* /run/rollcall/ && mount --bind "$ROLLCALL_FILES/hosts" /etc/hosts && exec "$@"`

func (w podSandbox) startProgram(t *testing.T, program string, args ...string) *programOutput {
	t.Helper()
	flags := []string{"--mount"}
	if os.Geteuid() != 0 {
		flags = append(flags, "--map-root-user")
	}
	trial := exec.CommandContext(t.Context(), "unshare", append(flags, "true")...)
	if out, err := trial.CombinedOutput(); err != nil {
		t.Skipf("this process may not make a mount namespace: %v: %s", err, out)
	}
	shell := []string{"sh", "-c", enterSandboxScript, "sh", harness.RequireProgram(t, program)}
	return startProgram(t, w.env, "unshare", slices.Concat(flags, shell, args)...)
}

// freeLoopbackAddress returns a loopback address on which the ports are free.
func freeLoopbackAddress(t *testing.T, ports ...string) string {
	t.Helper()
	for _, last := range "123456789" {
		address, free := "127.88.83."+string(last), true
		for _, port := range ports {
			free = free && !testport.HasListener(net.JoinHostPort(address, port))
		}
		if free {
			return address
		}
	}
	t.Fatalf("the ports %v are in use on every address that was tried", ports)
	return ""
}
