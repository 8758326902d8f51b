package channel

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/lru"

	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/severer/memo"
)

const (
	// maxKnown limits how many severers, tokens and addresses a severer remembers.
	maxKnown = 1024
	// addressLifetime can be long, because an address is forgotten as soon as a call to it fails.
	addressLifetime = time.Hour
	// reviewLifetime is how long a token needs no new review. So a deleted pod's token counts for that long.
	reviewLifetime = 10 * time.Minute
	// Each address can have one unknown token reviewed per second, after a burst. So a stranger can't flood the API server.
	reviewsPerSecond, reviewBurst = 1, 5

	// The API server adds these to the user of a pod's token.
	podNameExtra, podUIDExtra = "authentication.kubernetes.io/pod-name", "authentication.kubernetes.io/pod-uid"
)

var (
	errNoSeverer     = errors.New("the token isn't that of a severer with this address")
	errTooManyTokens = errors.New("this address has sent too many unknown tokens")
)

// severers finds and recognizes the other severers. It watches none, because each severer would then get the changes of
// all others.
type severers struct {
	cfg           Config
	addressByNode *memo.Memo[string, netip.Addr]
	nodeByClaim   *memo.Memo[claim, string]
	limiters      *lru.Cache // a *rate.Limiter for each netip.Addr
}

// claim is a token, and the address from which it has come.
type claim struct {
	token   string
	address netip.Addr
}

func newSeverers(cfg Config) *severers {
	s := &severers{cfg: cfg, limiters: lru.New(maxKnown)}
	s.addressByNode, s.nodeByClaim = memo.New(maxKnown, addressLifetime, s.find), memo.New(maxKnown, reviewLifetime, s.review)
	return s
}

// find returns the address of a node's severer. The API server's cache has an index of the pods by node.
func (s *severers) find(ctx context.Context, node string) (netip.Addr, error) {
	list, err := s.cfg.API.CoreV1().Pods(s.cfg.Namespace).List(ctx, metav1.ListOptions{
		ResourceVersion: "0", FieldSelector: fields.OneTermEqualSelector("spec.nodeName", node).String(),
		LabelSelector: labels.Set{pods.NameLabel: pods.RollcallName, pods.ComponentLabel: pods.SevererComponent}.String(),
	})
	if err != nil {
		return netip.Addr{}, fmt.Errorf("find its pod: %w", err)
	}
	for _, pod := range list.Items {
		if address, err := netip.ParseAddr(pod.Status.PodIP); err == nil && pod.Status.Phase == corev1.PodRunning {
			return address, nil
		}
	}
	return netip.Addr{}, errors.New("none runs there")
}

// nodeOf returns the node of the severer that has sent a token from remote, an address with a port.
func (s *severers) nodeOf(ctx context.Context, token, remote string) (string, error) {
	sender, err := netip.ParseAddrPort(remote)
	if err != nil || token == "" {
		return "", errNoSeverer
	}
	c := claim{token, sender.Addr().Unmap()}
	if !s.nodeByClaim.Has(c) && !s.limiterOf(c.address).Allow() {
		return "", errTooManyTokens
	}
	return s.nodeByClaim.Get(ctx, c)
}

func (s *severers) limiterOf(address netip.Addr) *rate.Limiter {
	if known, ok := s.limiters.Get(address); ok {
		return known.(*rate.Limiter)
	}
	limiter := rate.NewLimiter(reviewsPerSecond, reviewBurst)
	s.limiters.Add(address, limiter)
	return limiter
}

// review asks the API server for which pod it has issued a token, and returns that pod's node.
func (s *severers) review(ctx context.Context, c claim) (string, error) {
	review := &authenticationv1.TokenReview{Spec: authenticationv1.TokenReviewSpec{Token: c.token, Audiences: []string{s.cfg.Audience}}}
	review, err := s.cfg.API.AuthenticationV1().TokenReviews().Create(ctx, review, metav1.CreateOptions{})
	if err != nil {
		return "", fmt.Errorf("review a token: %w", err)
	}
	user := review.Status.User
	isOfInstallation := strings.HasPrefix(user.Username, "system:serviceaccount:"+s.cfg.Namespace+":")
	if !review.Status.Authenticated || !slices.Contains(review.Status.Audiences, s.cfg.Audience) || !isOfInstallation || len(user.Extra[podNameExtra]) != 1 {
		return "", errNoSeverer
	}
	pod, err := s.cfg.API.CoreV1().Pods(s.cfg.Namespace).Get(ctx, user.Extra[podNameExtra][0], metav1.GetOptions{})
	if err != nil {
		return "", fmt.Errorf("read the pod of a token: %w", err)
	}
	if !slices.Contains(user.Extra[podUIDExtra], string(pod.UID)) || !pods.IsSeverer(pod) || !slices.Contains(pods.AddressesOf(pod), c.address) {
		return "", errNoSeverer
	}
	return pod.Spec.NodeName, nil
}
