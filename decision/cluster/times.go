package cluster

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// APITime truncates a time to whole seconds and converts it to the local zone, as a round trip through the
// API server does. An object that this controller writes then equals the object that it reads back. The zone
// matters when a recording from another time zone is replayed.
func APITime(t time.Time) metav1.Time { return metav1.NewTime(t.Truncate(time.Second).Local()) }

// APIMicroTime returns a time with the precision of microseconds, as the API server stores it.
func APIMicroTime(t time.Time) metav1.MicroTime {
	return metav1.NewMicroTime(t.Truncate(time.Microsecond).Local())
}
