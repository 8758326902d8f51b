package server_test

import (
	"bufio"
	"encoding/json"
	"os/exec"
	"strings"
	"testing"

	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// runClientProgram runs a Mosquitto client until it or the test ends, and returns its output.
func runClientProgram(t *testing.T, addr, program string, args ...string) (lines <-chan string) {
	t.Helper()
	path := harness.RequireProgram(t, program)
	host, port, _ := strings.Cut(addr, ":")
	cmd := exec.CommandContext(t.Context(), path, append([]string{"-h", host, "-p", port}, args...)...)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	c := make(chan string, 1024)
	go func() {
		defer close(c)
		for s := bufio.NewScanner(out); s.Scan(); {
			c <- s.Text()
		}
		_ = cmd.Wait()
	}()
	return c
}

// Mosquitto's own clients can subscribe in both versions with QoS 0 and 1.
func TestMosquittoSubGetsPresenceChanges(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withWatchAuthenticator)
	for _, version := range []string{"311", "5"} {
		for _, qos := range []string{"0", "1", "2"} {
			t.Run(version+" with QoS "+qos, func(t *testing.T) {
				lines := runClientProgram(t, a.addr(), "mosquitto_sub", "-V", version, "-q", qos, "-i", "sub", "-u", "im/phone", "-P", "eve",
					"-t", wire.PresenceTopic("im", "phone", wire.AllClients), "-F", "%r %t %p")
				heard := func(what string, of func(retained, client string, s wire.PresenceState) bool) {
					t.Helper()
					var all []string
					for line := range lines {
						all = append(all, line)
						var s wire.PresenceState
						parts := strings.SplitN(line, " ", 3)
						if len(parts) == 3 && json.Unmarshal([]byte(parts[2]), &s) == nil {
							_, _, client, _ := wire.ParsePresenceTopic(parts[1])
							if of(parts[0], client, s) {
								return
							}
						}
					}
					t.Fatalf("mosquitto_sub didn't get %s, but %q", what, all)
				}
				heard("the end of the list", func(retained, client string, _ wire.PresenceState) bool {
					return retained == "1" && client == wire.EndOfClientList
				})
				name := "c" + version + qos
				c := mustConnect(t, a.addr(), withClientID(name))
				heard("the online client", func(retained, client string, s wire.PresenceState) bool {
					return retained == "0" && client == name && s.State == wire.StateOnline
				})
				_ = c.Disconnect(&paho.Disconnect{})
				heard("that the client went offline", func(retained, client string, s wire.PresenceState) bool {
					return retained == "0" && client == name && s.State == wire.StateOffline
				})
			})
		}
	}
}
