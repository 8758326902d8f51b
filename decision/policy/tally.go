package policy

import "math"

const (
	// A tally has many failures if at least minFailedRequests have failed, and at least one request in
	// failedShareDivisor.
	minFailedRequests, failedShareDivisor = 5, 5
	// A share of failures is clearly higher than another if it is outlierFactor times as high, and if the two have
	// a Contrast of minContrast. Equal pods reach that by chance in one of three million comparisons.
	outlierFactor, minContrast = 5, 25
	// minLikelyContrast is three standard deviations. That is enough for a finding that fails no pod by itself.
	minLikelyContrast = 9
	// nearlyAllPercent is the share of failures from which a pod adds no capacity.
	nearlyAllPercent = 90
)

// Tally is a number of requests, and how many of them have failed.
type Tally struct {
	Ended  int
	Failed int
}

// HasManyFailures reports whether enough requests fail to matter.
func (t Tally) HasManyFailures() bool {
	return t.Failed >= minFailedRequests && t.HasHighFailureShare()
}

// HasHighFailureShare is like HasManyFailures, for any number of requests.
func (t Tally) HasHighFailureShare() bool {
	return t.Failed > 0 && failedShareDivisor*t.Failed >= t.Ended
}

// HasNearlyOnlyFailures reports whether many requests fail, and hardly any succeeds.
func (t Tally) HasNearlyOnlyFailures() bool {
	return t.Failed >= minFailedRequests && 100*t.Failed >= nearlyAllPercent*t.Ended
}

// IsSingledOutFrom reports whether the requests of one client fail clearly more often than those of the others. A
// client that gets most of the good answers is more likely a proxy.
func (t Tally) IsSingledOutFrom(others Tally) bool {
	isProxy := t.Ended-t.Failed > others.Ended-others.Failed
	return !isProxy && t.failsFarMoreOftenThan(others) && t.Contrast(others) >= minLikelyContrast
}

func (t Tally) isClearlyWorseThan(other Tally) bool {
	return t.HasManyFailures() && t.failsFarMoreOftenThan(other) && t.Contrast(other) >= minContrast
}

func (t Tally) failsFarMoreOftenThan(other Tally) bool {
	return t.Failed*other.Ended >= outlierFactor*other.Failed*t.Ended
}

// wouldFailManyOf reports whether many of the requests that succeed in another tally would fail in this one.
func (t Tally) wouldFailManyOf(other Tally) bool {
	expected := t.Ended * (other.Ended - other.Failed) / max(1, other.Ended)
	return Tally{expected, expected - (t.Ended - t.Failed)}.HasManyFailures() && t.Contrast(other) >= minLikelyContrast
}

// plus returns the tally with another added (sign 1) or removed (sign -1).
func (t Tally) plus(other Tally, sign int) Tally {
	return Tally{t.Ended + sign*other.Ended, t.Failed + sign*other.Failed}
}

// Contrast measures how clearly the shares of failures in two tallies differ. The higher it is, the less likely chance
// explains the difference. It is the statistic of the G-test, which is about the square of the difference in standard
// deviations.
func (t Tally) Contrast(other Tally) float64 {
	both := Tally{t.Ended + other.Ended, t.Failed + other.Failed}
	return 2 * (t.logLikelihood() + other.logLikelihood() - both.logLikelihood())
}

func (t Tally) logLikelihood() (sum float64) {
	for _, n := range [...]int{t.Failed, t.Ended - t.Failed} {
		if n > 0 {
			sum += float64(n) * math.Log(float64(n)/float64(t.Ended))
		}
	}
	return sum
}
