package clienttest_test

import (
	"flag"
	"fmt"
	"os"
	"testing"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/client/clienttest"
)

func TestMain(m *testing.M) {
	clienttest.Main()
	if flag.Parsed() {
		fmt.Fprintln(os.Stderr, "Main has parsed the flags, so TestMain can't define its own after it")
		os.Exit(1)
	}
	os.Exit(m.Run())
}

func TestClientConnectsToTestServer(t *testing.T) {
	s := clienttest.Start(t, clienttest.Config{Servers: 1})
	c, err := client.Dial(t.Context(), client.Config{Servers: s.Addresses(), Presence: clienttest.Presence, ClientID: "phone"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	s.Recorded(t, "phone", s.Servers[0].Name)
}
