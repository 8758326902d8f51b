package adaptive

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"
)

// MaxInterval is the longest keepalive interval that MQTT can express.
const MaxInterval = math.MaxUint16 * time.Second

// MarsSettings configure Mars. The defaults are those of the original (mars/stn/config.h).
// Durations must be whole milliseconds.
type MarsSettings struct {
	// Min and Max limit the interval. The longest interval is Max - Margin. Zero: 210 s and 600 s.
	Min, Max time.Duration
	// Step is how much the interval grows after enough successes. Zero: 60 s.
	Step time.Duration
	// Margin is subtracted from the longest interval that worked, to get the final interval. Mars adds it
	// back when it starts a new search. Zero: 20 s.
	Margin time.Duration
	// Successes is how many answers in a row make the interval grow. The first answer at an
	// interval doesn't count. Zero: 5.
	Successes int
	// Failures is how many unanswered heartbeats end the search for a longer interval. Zero: 2.
	Failures int
	// Restart is how many failures at the final interval start a new search from Min. Zero: 2.
	Restart int
	// Warmup is how many heartbeats at the start of a connection use Min. Zero: 3.
	Warmup int
	// Again is how long Mars keeps the final interval before it tries longer ones again. Zero: 7 days.
	Again time.Duration
}

// WeChat returns the settings that WeChat's developers published in an article. They differ from the defaults
// in the source code of Mars.
func WeChat() MarsSettings {
	return MarsSettings{Step: time.Minute, Margin: 10 * time.Second, Failures: 5, Restart: 5, Again: 7 * day}
}

// MarsAnswerTimeout is how long Mars waits for an answer (longlink.cc). Use it as
// client.Config.AckTimeout.
const MarsAnswerTimeout = 8 * time.Second

// Validate returns an error that lists all invalid settings, or nil.
func (c MarsSettings) Validate() error { return c.withDefaults().validate() }

func (c MarsSettings) withDefaults() MarsSettings {
	c.Min = cmp.Or(c.Min, 210*time.Second)
	c.Max = cmp.Or(c.Max, max(600*time.Second, c.Min+time.Minute))
	c.Step = cmp.Or(c.Step, time.Minute)
	c.Margin = cmp.Or(c.Margin, 20*time.Second)
	c.Successes = cmp.Or(c.Successes, 5)
	c.Failures = cmp.Or(c.Failures, 2)
	c.Restart = cmp.Or(c.Restart, 2)
	c.Warmup = cmp.Or(c.Warmup, 3)
	c.Again = cmp.Or(c.Again, 7*day)
	return c
}

func (c MarsSettings) validate() error {
	var f fieldErrors
	f.checkDuration("Min", c.Min, time.Second, MaxInterval)
	f.checkDuration("Max", c.Max, c.Min+c.Margin, MaxInterval)
	f.checkDuration("Step", c.Step, time.Second, MaxInterval)
	f.checkDuration("Margin", c.Margin, 0, MaxInterval)
	f.checkPositive("Successes", c.Successes)
	f.checkPositive("Failures", c.Failures)
	f.checkPositive("Restart", c.Restart)
	f.checkPositive("Warmup", c.Warmup)
	f.checkDuration("Again", c.Again, time.Second, 365*day)
	return f.join()
}

// BisectSettings configure Bisect. Durations must be whole milliseconds.
type BisectSettings struct {
	// Min and Max limit the interval. Zero: 210 s and 580 s, the longest interval of Mars.
	Min, Max time.Duration
	// Margin is subtracted from the longest silence that was answered, to get the final interval. It is
	// capped at a tenth of that silence. An interval of Max has no margin. Zero: 10 s, as in WeChat.
	Margin time.Duration
	// Precision is how close the bounds Network.Low and Network.High must be to end the search. It is capped
	// at a tenth of Low. Zero: 10 s.
	Precision time.Duration
	// Step is the largest increase of the interval once the search may lose only one more connection. Zero:
	// 60 s.
	Step time.Duration
	// Losses is how many connections a search may lose. Higher values make it faster. Zero: 2, as
	// many as Mars loses.
	Losses int
	// Verify is how many more heartbeats to send after one that isn't answered, before Bisect gives
	// up the connection. If packets are lost with probability p, it gives up a working connection
	// with probability p^(1+Verify). Zero: 3.
	Verify int
	// Repeats is how many connections the final interval may lose before a new search starts.
	// Forgive is how many answers in a row cancel one loss. Zero: 2 and 20.
	Repeats, Forgive int
	// Confirm is how many answers at the final interval end the search. Zero: 1.
	Confirm int
	// Again is how long Bisect keeps the final interval before it tests the NAT's timeout again, which costs
	// at most one connection. Each failed test doubles this time, up to 4 × Again. Zero: 7 days.
	Again time.Duration
}

// Validate returns an error that lists all invalid settings, or nil.
func (c BisectSettings) Validate() error { return c.withDefaults().validate() }

func (c BisectSettings) withDefaults() BisectSettings {
	c.Min = cmp.Or(c.Min, 210*time.Second)
	c.Max = cmp.Or(c.Max, max(580*time.Second, c.Min))
	c.Margin = cmp.Or(c.Margin, 10*time.Second)
	c.Precision = cmp.Or(c.Precision, 10*time.Second)
	c.Step = cmp.Or(c.Step, time.Minute)
	c.Losses = cmp.Or(c.Losses, 2)
	c.Verify = cmp.Or(c.Verify, 3)
	c.Repeats = cmp.Or(c.Repeats, 2)
	c.Forgive = cmp.Or(c.Forgive, 20)
	c.Confirm = cmp.Or(c.Confirm, 1)
	c.Again = cmp.Or(c.Again, 7*day)
	return c
}

func (c BisectSettings) validate() error {
	var f fieldErrors
	f.checkDuration("Min", c.Min, time.Second, MaxInterval)
	f.checkDuration("Max", c.Max, c.Min, MaxInterval)
	f.checkDuration("Margin", c.Margin, 0, MaxInterval)
	f.checkDuration("Precision", c.Precision, time.Second, MaxInterval)
	f.checkDuration("Step", c.Step, time.Second, MaxInterval)
	f.checkPositive("Losses", c.Losses)
	f.checkPositive("Verify", c.Verify)
	f.checkPositive("Repeats", c.Repeats)
	f.checkPositive("Forgive", c.Forgive)
	f.checkPositive("Confirm", c.Confirm)
	f.checkDuration("Again", c.Again, time.Second, 365*day)
	return f.join()
}

const day = 24 * time.Hour

// fieldErrors collects errors, each with the name of its field.
type fieldErrors []error

func (f *fieldErrors) add(field, format string, args ...any) {
	*f = append(*f, fmt.Errorf(field+": "+format, args...))
}

func (f *fieldErrors) checkDuration(field string, value, least, most time.Duration) {
	if value < least || value > most {
		f.add(field, "%v is not between %v and %v", value, least, most)
	}
	if value%time.Millisecond != 0 {
		f.add(field, "%v is not in whole milliseconds", value)
	}
}

func (f *fieldErrors) checkPositive(field string, value int) {
	if value < 1 || value > maxCount {
		f.add(field, "%d is not between 1 and %d", value, maxCount)
	}
}

func (f *fieldErrors) checkMillis(field string, value Millis) {
	if value < 0 || value > maxMillis {
		f.add(field, "%d is not between 0 and %d", value, maxMillis)
	}
}

func (f *fieldErrors) checkCount(field string, value int) {
	if value < 0 || value > maxCount {
		f.add(field, "%d is not between 0 and %d", value, maxCount)
	}
}

func (f *fieldErrors) join() error { return errors.Join(*f...) }
