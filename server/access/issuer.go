package access

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"

	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
)

// +kubebuilder:rbac:urls=/.well-known/openid-configuration;/openid/v1/jwks,verbs=get

const maxJWKSBytes = 1 << 20

// newClusterIssuer returns the issuer of ServiceAccount tokens. Its keys come from the API server.
func (a *Access) newClusterIssuer() (*tokenIssuer, error) {
	config := rest.CopyConfig(a.cfg.Kubernetes)
	config.NegotiatedSerializer = scheme.Codecs.WithoutConversion()
	client, err := rest.UnversionedRESTClientFor(config)
	if err != nil {
		return nil, err
	}
	fetch := func(ctx context.Context) (issuerKeySet, error) {
		raw, err := client.Get().AbsPath("/.well-known/openid-configuration").Do(ctx).Raw()
		if err != nil {
			return issuerKeySet{}, fmt.Errorf("the cluster's issuer: %w", err)
		}
		var discovery struct {
			Issuer string `json:"issuer"`
		}
		if err := json.Unmarshal(raw, &discovery); err != nil || discovery.Issuer == "" {
			return issuerKeySet{}, errors.New("the cluster doesn't publish the issuer of its tokens")
		}
		if raw, err = client.Get().AbsPath("/openid/v1/jwks").Do(ctx).Raw(); err != nil {
			return issuerKeySet{}, fmt.Errorf("the cluster's keys: %w", err)
		}
		keys, err := parseKeys(raw)
		return issuerKeySet{discovery.Issuer, keys}, err
	}
	review, err := newTokenReviewFunc(a.cfg.Kubernetes, a.cfg.Audience)
	if err != nil {
		return nil, err
	}
	return &tokenIssuer{
		displayName: "the cluster", keys: a.newIssuerKeyCache("cluster", fetch), audience: a.cfg.Audience, identityFromClaims: identifyServiceAccount,
		additionalIssuerChecker: newAdditionalIssuerChecker(review, a.cfg.Now, a.cfg.Logger),
	}, nil
}

func (a *Access) newIssuerKeyCache(label string, fetch func(context.Context) (issuerKeySet, error)) *keyCache {
	countFetch := func(err error) {
		outcome := "fetched"
		if err != nil {
			outcome = "failed"
		}
		a.metrics.keyFetches.WithLabelValues(label, outcome).Inc()
	}
	for _, outcome := range []string{"fetched", "failed"} {
		a.metrics.keyFetches.WithLabelValues(label, outcome)
	}
	return newKeyCache(fetch, a.cfg.Now, a.cfg.Logger.With("issuer", label), countFetch)
}

// identifyServiceAccount returns the identity in a ServiceAccount token, including the pod and the node that
// the token is bound to.
func identifyServiceAccount(p verifiedClaims) (clientIdentity, error) {
	claimAt := func(path ...string) string {
		value := p.allClaims["kubernetes.io"]
		for _, name := range path {
			object, _ := value.(map[string]any)
			value = object[name]
		}
		s, _ := value.(string)
		return s
	}
	namespace, name := claimAt("namespace"), claimAt("serviceaccount", "name")
	if namespace == "" || name == "" || p.Subject != "system:serviceaccount:"+namespace+":"+name {
		return clientIdentity{}, &credentialError{reasonInvalidName}
	}
	return serviceAccountIdentity(namespace, name, claimAt("pod", "name"), claimAt("node", "name")), nil
}

// Issuer configures an external issuer of tokens (JWT), for clients outside the cluster. For RBAC, the user
// of such a client is "jwt:NAME", and its group is "rollcall:jwts".
type Issuer struct {
	// Name is the issuer claim (iss) and Audience is the audience claim (aud) that tokens must have. A
	// trailing slash in Name is ignored.
	Name, Audience string
	// Also lists other values of the issuer claim (iss) to accept. Tokens with these values are verified with
	// the same keys.
	Also []string
	// Keys is the file or https URL of the issuer's public keys, as a JWKS. If Keys is empty, the URL
	// comes from the issuer's discovery document, and Name must be an https URL.
	Keys string
	// Claim names the token claim that holds the user name, "sub" by default. Groups optionally names the
	// claim that holds the user's groups, which appear in RBAC as "jwt:GROUP". In both fields, dots select
	// nested claims.
	Claim, Groups string
	// HTTP is the HTTP client that fetches the keys. It defaults to a new client, and tests replace it.
	HTTP *http.Client
}

func (i *Issuer) validate() error {
	if i.Name == "" || i.Audience == "" || i.Keys == "" && !strings.HasPrefix(i.Name, "https://") {
		return errors.New("access: an Issuer needs a Name and an Audience, and Keys if its Name isn't an https URL")
	}
	if u, err := url.Parse(i.Keys); err == nil && strings.Contains(i.Keys, "://") && u.Scheme != "https" {
		return fmt.Errorf("access: the URL of the keys %s must be https, otherwise anybody could send other keys", i.Keys)
	}
	i.Claim = cmp.Or(i.Claim, "sub")
	if i.HTTP == nil {
		i.HTTP = &http.Client{}
	}
	return nil
}

func (a *Access) newExternalIssuer(config Issuer) *tokenIssuer {
	fetch := func(ctx context.Context) (issuerKeySet, error) {
		raw, err := config.readKeys(ctx)
		if err != nil {
			return issuerKeySet{}, err
		}
		keys, err := parseKeys(raw)
		if err != nil {
			return issuerKeySet{}, fmt.Errorf("%s: %w", cmp.Or(config.Keys, config.Name), err)
		}
		return issuerKeySet{config.Name, keys}, nil
	}
	return &tokenIssuer{
		displayName: config.Name, aliases: config.Also, keys: a.newIssuerKeyCache("outside", fetch), audience: config.Audience, identityFromClaims: config.identityFromClaims,
	}
}

func (i *Issuer) readKeys(ctx context.Context) ([]byte, error) {
	if i.Keys != "" && !strings.HasPrefix(i.Keys, "https://") {
		return os.ReadFile(i.Keys)
	}
	raw, err := i.httpGet(ctx, cmp.Or(i.Keys, strings.TrimSuffix(i.Name, "/")+"/.well-known/openid-configuration"))
	if err != nil {
		return nil, err
	}
	var discovery struct {
		Issuer string `json:"issuer"`
		Keys   string `json:"jwks_uri"`
	}
	_ = json.Unmarshal(raw, &discovery) // ignore the error, because the response may hold PEM keys instead of JSON
	if discovery.Keys == "" {
		return raw, nil
	}
	if aliases := (&tokenIssuer{aliases: i.Also}); !aliases.matchesIssuerClaim(discovery.Issuer, i.Name) {
		return nil, fmt.Errorf("the discovery document is that of issuer %q, not of %q: correct --jwt-issuer", discovery.Issuer, i.Name)
	}
	if !strings.HasPrefix(discovery.Keys, "https://") {
		return nil, fmt.Errorf("the discovery document names keys at %q, which must be an https URL, otherwise anybody could send other keys", discovery.Keys)
	}
	return i.httpGet(ctx, discovery.Keys)
}

func (i *Issuer) httpGet(ctx context.Context, address string) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, address, http.NoBody)
	if err != nil {
		return nil, err
	}
	response, err := i.HTTP.Do(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s answers %s", address, response.Status)
	}
	raw, err := io.ReadAll(io.LimitReader(response.Body, maxJWKSBytes+1))
	if err == nil && len(raw) > maxJWKSBytes {
		err = fmt.Errorf("the JWKS is longer than %d bytes", maxJWKSBytes)
	}
	return raw, err
}

func (i *Issuer) identityFromClaims(p verifiedClaims) (clientIdentity, error) {
	name, _ := lookUpClaim(p.allClaims, i.Claim).(string)
	if name == "" {
		return clientIdentity{}, &credentialError{reasonInvalidName}
	}
	groups := []string{jwtUsersGroup}
	if i.Groups != "" {
		claim := lookUpClaim(p.allClaims, i.Groups)
		listed, _ := claim.([]any)
		if one, ok := claim.(string); ok { // some issuers write a single group as a string, not as a list
			listed = []any{one}
		}
		for _, g := range listed {
			if s, ok := g.(string); ok {
				groups = append(groups, jwtUserPrefix+s)
			}
		}
	}
	return jwtIdentity(name, groups), nil
}

// lookUpClaim returns the claim with exactly this name, or else treats the name as a dot-separated path into
// nested claims.
func lookUpClaim(claims map[string]any, path string) any {
	if v, ok := claims[path]; ok {
		return v
	}
	first, rest, ok := strings.Cut(path, ".")
	if !ok {
		return nil
	}
	object, _ := claims[first].(map[string]any)
	return lookUpClaim(object, rest)
}
