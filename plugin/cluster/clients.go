package cluster

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// DescribeClients puts the account of a troubled pod's clients into words. It returns "" if there is none.
func DescribeClients(a v1alpha1.ClientAccount, now time.Time) string {
	var sentences []string
	if a.Moved > 0 || a.Remaining > 0 {
		sentences = append(sentences, fmt.Sprintf("Its clients: %d moved, %d still connected, %d waiting.", a.Moved, a.Remaining, a.Waiting))
	}
	switch {
	case a.Message != "":
		sentences = append(sentences, a.Message)
	case a.Fate == v1alpha1.ClientsMove:
		sentences = append(sentences, "Rollcall is moving them.")
	}
	if a.Until != nil && a.Until.After(now) {
		sentences = append(sentences, "The deadline is in "+output.Age(now, a.Until.Time)+".")
	}
	return strings.Join(sentences, " ")
}
