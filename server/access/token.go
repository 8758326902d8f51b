package access

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/rollcall-dev/rollcall/server/auth"
)

// clockSkewLeeway is how much the clocks of an issuer and this server may differ.
const clockSkewLeeway = 30 * time.Second

// allowedAlgorithms lists the signature algorithms that tokens may use. All of them are asymmetric.
var allowedAlgorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512,
	jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// tokenIssuer verifies the tokens of one issuer.
type tokenIssuer struct {
	displayName string // for error messages
	keys        *keyCache
	audience    string
	// identityFromClaims returns the identity in the claims of a verified token.
	identityFromClaims func(verifiedClaims) (clientIdentity, error)
	// aliases are other names (iss) of the same issuer.
	aliases []string
	// additionalIssuerChecker is set only for the cluster's own issuer.
	additionalIssuerChecker *additionalIssuerChecker
}

// matchesIssuerClaim reports whether a token's iss claim equals the issuer's published name or one of its
// aliases. Trailing slashes are ignored, because some identity providers use them inconsistently.
func (i *tokenIssuer) matchesIssuerClaim(iss, name string) bool {
	same := func(name string) bool { return strings.TrimSuffix(name, "/") == strings.TrimSuffix(iss, "/") }
	return iss != "" && (same(name) || slices.ContainsFunc(i.aliases, same))
}

// verifiedClaims holds the registered claims of a verified token, and all its claims as a map.
type verifiedClaims struct {
	jwt.Claims
	allClaims map[string]any
}

// errUnknownIssuer means that none of the configured issuers can have issued the credential.
var errUnknownIssuer = &credentialError{reasonUnknownIssuer}

// identifyClient verifies a client's credential and returns its identity. If the client has both a password and a
// certificate, the password is used, because the certificate may only be needed for TLS.
func (a *Access) identifyClient(ctx context.Context, c auth.Credentials) (clientIdentity, error) {
	if len(c.Password) == 0 {
		if c.Certificate == nil {
			return clientIdentity{}, errUnknownIssuer
		}
		return certificateIdentity(c.Certificate)
	}
	if strings.Count(string(c.Password), ".") != 2 {
		return clientIdentity{}, errUnknownIssuer
	}
	token, err := jwt.ParseSigned(string(c.Password), allowedAlgorithms)
	if err != nil || len(token.Headers) != 1 {
		return clientIdentity{}, errUnknownIssuer
	}
	var claimed jwt.Claims
	if err := token.UnsafeClaimsWithoutVerification(&claimed); err != nil {
		return clientIdentity{}, &credentialError{reasonMalformed}
	}
	var keysErr error
	for _, i := range a.issuers {
		name, err := i.keys.issuerName(ctx)
		if err != nil {
			keysErr = err
			continue
		}
		if i.matchesIssuerClaim(claimed.Issuer, name) {
			return i.verifyToken(ctx, token, claimed.Issuer, a.cfg.Now())
		}
	}
	if keysErr != nil {
		return clientIdentity{}, keysErr
	}
	return a.identifyByAdditionalIssuer(ctx, token, string(c.Password), claimed.Issuer)
}

// verifyToken verifies a token that names this issuer, and fetches the keys again if necessary.
func (i *tokenIssuer) verifyToken(ctx context.Context, token *jwt.JSONWebToken, name string, now time.Time) (clientIdentity, error) {
	candidates, err := i.keys.keysByID(ctx, token.Headers[0].KeyID)
	if err != nil {
		return clientIdentity{}, err
	}
	return i.verifyWithKeys(token, candidates, name, now)
}

// verifyWithKeys returns the identity in a token if one of the candidate keys verifies its signature.
func (i *tokenIssuer) verifyWithKeys(token *jwt.JSONWebToken, candidates []jose.JSONWebKey, name string, now time.Time) (clientIdentity, error) {
	for _, key := range candidates {
		var p verifiedClaims
		if token.Claims(key.Key, &p.Claims, &p.allClaims) != nil {
			continue
		}
		if err := i.validateClaims(p.Claims, name, now); err != nil {
			return clientIdentity{}, err
		}
		return i.identityFromClaims(p)
	}
	return clientIdentity{}, &credentialError{reasonBadSignature}
}

func (i *tokenIssuer) validateClaims(c jwt.Claims, name string, now time.Time) error {
	err := c.ValidateWithLeeway(jwt.Expected{Issuer: name, AnyAudience: jwt.Audience{i.audience}, Time: now}, clockSkewLeeway)
	switch {
	case errors.Is(err, jwt.ErrInvalidAudience):
		return &credentialError{reasonWrongAudience}
	case errors.Is(err, jwt.ErrExpired), err == nil && c.Expiry == nil: // a token without an expiry time is refused too
		return &credentialError{reasonExpired}
	case errors.Is(err, jwt.ErrNotValidYet), errors.Is(err, jwt.ErrIssuedInTheFuture):
		return &credentialError{reasonNotYetValid}
	case err != nil:
		return &credentialError{reasonMalformed}
	}
	return nil
}
