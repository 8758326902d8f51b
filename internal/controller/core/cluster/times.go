package cluster

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// APITime returns a time as a Kubernetes client reads it from the API server: in whole seconds, and in
// the local zone. So an object that this controller has written equals the one that it reads back.
// The zone matters in a replay, because a recording may have times of another zone.
func APITime(t time.Time) metav1.Time { return metav1.NewTime(t.Truncate(time.Second).Local()) }

// APIMicroTime returns a time with the precision of microseconds, as the API server stores it.
func APIMicroTime(t time.Time) metav1.MicroTime {
	return metav1.NewMicroTime(t.Truncate(time.Microsecond).Local())
}
