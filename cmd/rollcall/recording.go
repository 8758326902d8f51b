package main

import (
	"time"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/resource"
)

// recordingOptions limit the recording that a controller keeps for `kubectl presence record`.
type recordingOptions struct {
	retention time.Duration
	maxMemory string
}

func (o *recordingOptions) addFlags(f *pflag.FlagSet) {
	f.DurationVar(&o.retention, "recording-time", time.Hour, "keep what the controller has seen and decided for this `time` in memory, for kubectl presence record; 0: record nothing")
	f.StringVar(&o.maxMemory, "recording-memory", "64Mi", "keep at most this `size` of it, such as 64Mi, even if that is less than --recording-time; 0: record nothing")
}

func (o *recordingOptions) validate(c *flagValidator) {
	if o.retention < 0 {
		c.addErrorf("recording-time", "%v is negative: write a duration like 1h, or 0 to record nothing", o.retention)
	}
	if q, err := resource.ParseQuantity(o.maxMemory); err != nil || q.Sign() < 0 {
		c.addErrorf("recording-memory", "%q is not a size: write one like 64Mi, or 0 to record nothing", o.maxMemory)
	}
}

func (o *recordingOptions) maxMemoryBytes() int64 {
	q, _ := resource.ParseQuantity(o.maxMemory) // validate has already rejected an invalid quantity
	return q.Value()
}
