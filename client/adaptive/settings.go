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
	// Margin is a safety margin that is subtracted from the longest interval that worked. The result is the
	// interval that Mars keeps after its search. Mars adds the margin back when it starts a new search. Zero:
	// 20 s.
	Margin time.Duration
	// Successes is the number of consecutive answered heartbeats after which Mars lengthens the interval. The
	// first answer at each interval isn't counted. Zero: 5.
	Successes int
	// Failures is the number of unanswered heartbeats after which Mars stops trying longer intervals. Zero:
	// 2.
	Failures int
	// Restart is the number of unanswered heartbeats after which Mars discards the interval that it found,
	// and searches again from Min. Zero: 2.
	Restart int
	// Warmup is the number of heartbeats at the start of each connection that are sent at the shortest
	// interval, Min. Zero: 3.
	Warmup int
	// Again is how long Mars keeps the interval that it found before it tries longer intervals again. Zero: 7
	// days.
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
	// Min and Max limit the heartbeat interval. The defaults are 210 s and 580 s, the shortest and the
	// longest interval that Mars uses.
	Min, Max time.Duration
	// Margin is a safety margin that is subtracted from the longest idle time that a connection survived. The
	// result is the interval that Bisect keeps after its search. The margin is capped at a tenth of that idle
	// time, and isn't applied to an interval of Max. Zero: 10 s, as in WeChat.
	Margin time.Duration
	// Precision is how accurately Bisect determines the NAT's timeout. The search ends when its lower and
	// upper bound are this close together. Precision is capped at a tenth of the lower bound. Zero: 10 s.
	Precision time.Duration
	// Step is the largest amount by which Bisect lengthens the interval between two tests. It applies only
	// when the search is allowed just one more lost connection (see Losses). Zero: 60 s.
	Step time.Duration
	// Losses is the number of connections that Bisect may lose by testing intervals that are too long, per
	// search. Higher values make the search faster. Zero: 2, the same number as Mars loses.
	Losses int
	// Verify is how many times Bisect repeats an unanswered heartbeat before it gives up the connection. If
	// packets are lost with probability p, Bisect gives up a working connection with probability
	// p^(1+Verify). Zero: 3.
	Verify int
	// Repeats is the number of lost connections after which Bisect discards the interval that it found, and
	// starts a new search. Forgive is the number of consecutive answered heartbeats that reduce the count of
	// lost connections by one. Zero: 2 and 20.
	Repeats, Forgive int
	// Confirm is the number of heartbeats that must be answered at the chosen interval before Bisect
	// considers that interval stable and ends its search. Zero: 1.
	Confirm int
	// Again is how long Bisect keeps the interval that it found before it tests the NAT's timeout again. A
	// test loses at most one connection. Each failed test doubles this time, up to 4 × Again. Zero: 7 days.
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
	if value < 1 || value > maxCounterValue {
		f.add(field, "%d is not between 1 and %d", value, maxCounterValue)
	}
}

func (f *fieldErrors) checkMillis(field string, value Millis) {
	if value < 0 || value > maxMillis {
		f.add(field, "%d is not between 0 and %d", value, maxMillis)
	}
}

func (f *fieldErrors) checkCount(field string, value int) {
	if value < 0 || value > maxCounterValue {
		f.add(field, "%d is not between 0 and %d", value, maxCounterValue)
	}
}

func (f *fieldErrors) join() error { return errors.Join(*f...) }
