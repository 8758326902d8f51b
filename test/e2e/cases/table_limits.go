package main

import (
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

var (
	// storedLimits are those that releases up to 0.4.0 stored in every Presence.
	storedLimits     = presenceWith("failover: {mode: Automatic, maxFailed: 15%, maxServers: 10%, minHealthy: 50%}")
	chooseTwoVictims = repeated(2, chooseAnotherVictim)
	stopAllVictims   = toAllVictims(sendSignal("STOP"))
)

// limitCases have several pods that hang at the same time.
var limitCases = []testCase{
	{
		name: "two-of-six", deadlines: speedy, server: node.times(6), clients: []clients{keptAlive(60)}, prelude: chooseTwoVictims,
		fault: ofPod("two pods of six are stopped", stopAllVictims), watch: hangWatch,
		want: []expectation{rescued(10 * time.Second), counted, leavesService, twoLeave},
	},
	{
		name: "stored-limit", deadlines: speedy, server: node.times(6), clients: []clients{keptAlive(60)}, prelude: chooseTwoVictims,
		presence: presenceWith("failover: {mode: Automatic, maxFailed: 15%}"),
		fault:    ofPod("two pods of six are stopped, with `maxFailed: 15%`", stopAllVictims), watch: hangWatch,
		want: []expectation{limitHolds, says(v1alpha1.ReasonTooManyLost), bites(10 * time.Second)},
	},
}
