package clients

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/docs"
)

// ofClient matches code blocks that connect to a heartbeat server.
var ofClient = regexp.MustCompile(`client\.Dial\(|\bc\.Watch\(|paho\.mqtt|mqtt\.connect\(|(?m)^\s*mosquitto_|(?m)^\s*curl .*`)

// blocks returns the code blocks of all pages.
func blocks(t *testing.T) []docs.Block {
	t.Helper()
	root, err := assets.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	all, err := docs.Blocks(root)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// Every client in the documentation runs exactly as it is written there: with the permissions
// that the documentation grants, at the names and ports that it mentions, and with the files
// that it mounts.
func TestClientExamplesInDocsWork(t *testing.T) {
	c := newCluster(t, nil)
	all := blocks(t)
	for _, b := range all {
		switch {
		case strings.HasPrefix(b.Page, "docs/mqtt-clients") && strings.Contains(b.Code, "kind: RoleBinding"):
			c.kubectl(t, b.Code, "apply", "-f", "-")
		case b.Page == "docs/reference/access.md" && strings.Contains(b.Code, "create rolebinding"):
			c.shell(t, b.Code)
		}
	}
	c.await(t, "workers", "worker", "worker-1")
	c.await(t, "android", "app", "app-1")

	goProgram := ""
	for _, x := range []struct {
		page, language string
		account        string // its token is mounted
		host           string // the name of the pod
		says           string
		run            func(t *testing.T, code string, w world) *output
	}{
		{"docs/mqtt-clients.md", "python", "worker", "worker-1", `^worker-1 online`, func(t *testing.T, code string, w world) *output {
			return w.run(t, "/usr/bin/python3", "-c", code)
		}},
		{"docs/mqtt-clients.md", "js", "worker", "worker-2", `^worker-2 online`, func(t *testing.T, code string, w world) *output {
			return w.run(t, "node", withModules(t, code))
		}},
		{"docs/go-sdk.md", "go", "worker", "worker-7d4f-x2x", `^worker-7d4f-x2x true \d+`, func(t *testing.T, code string, w world) *output {
			goProgram += code // the second block uses the client of the first
			if !strings.Contains(goProgram, "client.Dial") || !strings.Contains(goProgram, "c.Watch") {
				return nil
			}
			return w.run(t, build(t, goProgram))
		}},
		{"docs/reference/mqtt.md", "sh", "app", "phone-1", `"server":"rollcall-system/server-0"`, func(t *testing.T, code string, w world) *output {
			return w.run(t, "sh", "-c", "cd /run/rollcall && TOKEN=secret && "+code)
		}},
	} {
		t.Run(x.page+" "+x.language, func(t *testing.T) {
			w := c.world(t, x.account, x.host)
			ran := 0
			all = slices.DeleteFunc(all, func(b docs.Block) bool {
				if b.Page != x.page || b.Language != x.language || !ofClient.MatchString(b.Code) {
					return false
				}
				if o := x.run(t, b.Code, w); o != nil {
					o.says(x.says)
					ran++
				}
				return true
			})
			if ran == 0 {
				t.Error("the page has no such example any more: take it out of this test")
			}
		})
	}
	for _, b := range all {
		if ofClient.MatchString(b.Code) {
			t.Errorf("no test runs this client of %s:\n%s", b, b.Code)
		}
	}
}

// build compiles statements that use the SDK.
func build(t *testing.T, statements string) string {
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
	run(t, []string{"CGO_ENABLED=0"}, "go", "build", "-C", root, "-o", program, filepath.Join(dir, "main.go")).says("^it ended well")
	return program
}

// world is what a pod sees of its cluster: names of Services and mounted files.
type world struct {
	files string // a directory with ca.crt, token and hosts
	env   []string
}

// enter starts a mount namespace, so that the mounts don't change this machine.
const enter = `mount -t tmpfs tmpfs /run && mkdir /run/rollcall && cp "$ROLLCALL_FILES"/* /run/rollcall/ && mount --bind "$ROLLCALL_FILES/hosts" /etc/hosts && exec "$@"`

func (w world) run(t *testing.T, program string, args ...string) *output {
	t.Helper()
	return run(t, w.env, "unshare", append([]string{"--mount", "sh", "-c", enter, "sh", program}, args...)...)
}

// freeAddress returns a loopback address on which the ports are free.
func freeAddress(t *testing.T, ports ...string) string {
	t.Helper()
	for _, last := range "123456789" {
		address, free := "127.88.83."+string(last), true
		for _, port := range ports {
			l, err := net.Listen("tcp", net.JoinHostPort(address, port))
			if err != nil {
				free = false
				break
			}
			l.Close()
		}
		if free {
			return address
		}
	}
	t.Fatalf("the ports %v are in use on every address that was tried", ports)
	return ""
}
