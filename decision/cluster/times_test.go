package cluster

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestTimesSurviveRoundTripThroughAPI(t *testing.T) {
	type times struct {
		Time  metav1.Time
		Micro metav1.MicroTime
	}
	now := time.Date(2026, 3, 4, 5, 6, 7, 123456789, time.UTC)
	written := times{APITime(now), APIMicroTime(now)}
	stored, err := json.Marshal(written)
	if err != nil {
		t.Fatal(err)
	}
	var read times
	if err := json.Unmarshal(stored, &read); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(read, written) { // the controller compares effects with DeepEqual, so the time zone must match, too
		t.Errorf("wrote %v, but read %v", written, read)
	}
}
