package access

import "github.com/prometheus/client_golang/prometheus"

// refusalReason is the reason for refusing a credential. It is a label of a metric.
type refusalReason string

const (
	reasonUnknownIssuer refusalReason = "nobodys"
	reasonMalformed     refusalReason = "malformed"
	reasonBadSignature  refusalReason = "signature"
	reasonWrongAudience refusalReason = "audience"
	reasonExpired       refusalReason = "expired"
	reasonNotYetValid   refusalReason = "not-yet"
	reasonInvalidName   refusalReason = "name"
)

// credentialError is the permanent error for a credential that will never be accepted.
type credentialError struct{ reason refusalReason }

func (r *credentialError) Error() string { return "refused: " + string(r.reason) }

type metrics struct {
	refusals      *prometheus.CounterVec
	accessReviews *prometheus.CounterVec
	keyFetches    *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		refusals: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_access_refusals_total", Help: "Refused credentials, by reason.",
		}, []string{"reason"}),
		accessReviews: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_access_reviews_total",
			Help: "Permissions compared with the API server, by outcome. If they are different, the API server's answer counts.",
		}, []string{"outcome"}),
		keyFetches: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rollcall_access_key_fetches_total", Help: "Downloads of issuers' public keys, by issuer and outcome.",
		}, []string{"issuer", "outcome"}),
	}
	for _, w := range []refusalReason{reasonUnknownIssuer, reasonMalformed, reasonBadSignature, reasonWrongAudience, reasonExpired, reasonNotYetValid, reasonInvalidName} {
		m.refusals.WithLabelValues(string(w))
	}
	for _, o := range []string{reviewOutcomeMatch, reviewOutcomeMismatch, reviewOutcomeFailed} {
		m.accessReviews.WithLabelValues(o)
	}
	reg.MustRegister(m.refusals, m.accessReviews, m.keyFetches)
	return m
}
