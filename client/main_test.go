package client_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/rollcall-dev/rollcall/test/servers"
)

func TestMain(m *testing.M) {
	servers.InitTestMain()
	goleak.VerifyTestMain(m)
}
