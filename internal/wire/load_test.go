package wire

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestLoadToReportIgnoresLowLoadsAndSmallChanges(t *testing.T) {
	for _, tt := range []struct{ reported, now, want int }{
		{0, 29, 0}, {0, 30, 30}, {30, 21, 30}, {30, 20, 20}, {25, 19, 0}, {60, 69, 60}, {60, 51, 60}, {60, 70, 70}, {60, 50, 50}, {60, 0, 0},
	} {
		if got := LoadToReport(tt.reported, tt.now); got != tt.want {
			t.Errorf("LoadToReport(%d, %d) = %d, want %d", tt.reported, tt.now, got, tt.want)
		}
	}
}

func TestObservationWithoutLoadIsEncodedAsBefore(t *testing.T) {
	if plain, err := json.Marshal(Observation{Result: ProbeOK}); err != nil || strings.Contains(string(plain), "load") {
		t.Errorf("got %s, error %v", plain, err)
	}
}
