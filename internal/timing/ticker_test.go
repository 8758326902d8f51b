package timing

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTickersWakeTogetherWheneverTheyStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow, quick Ticker
		second := slow.Next(time.Second)
		time.Sleep(830 * time.Millisecond)
		<-quick.Next(100 * time.Millisecond)
		if a, b := <-quick.Next(100*time.Millisecond), <-second; !a.Equal(b) {
			t.Errorf("They tick at %v and %v", a, b)
		}
	})
}
