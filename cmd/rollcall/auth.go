package main

import (
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/rollcall-dev/rollcall/server/access"
	"github.com/rollcall-dev/rollcall/server/auth"
)

// authOptions are the settings for authentication and authorization of clients.
type authOptions struct {
	tokensFile             string
	allowAnonymous         bool
	allowServiceAccounts   bool
	serviceAccountAudience string
	jwtIssuer              access.Issuer
	jwtIssuerNames         []string // the values of --jwt-issuer: the issuer's name, then its aliases

	tokensFileWarnings []string // possible mistakes in the tokens file, logged once there is a logger
}

func (o *authOptions) addFlags(f *pflag.FlagSet) {
	f.StringVar(&o.tokensFile, "tokens", "", "`file` with one credential per line: TOKEN PRINCIPAL RIGHTS. The rights are connect, report and watch, comma separated")
	f.BoolVar(&o.allowAnonymous, "anonymous", false, "accept clients without a credential. They can't report on servers")
	f.BoolVar(&o.allowServiceAccounts, "service-accounts", false, "accept tokens of ServiceAccounts. RBAC rules for presences/clients decide what they may do")
	f.StringVar(&o.serviceAccountAudience, "audience", access.DefaultAudience, "required `audience` of ServiceAccount tokens")
	f.StringSliceVar(&o.jwtIssuerNames, "jwt-issuer", nil, "accept tokens with this `issuer` (iss), for clients outside the cluster. In RBAC, the client is the User jwt:NAME. "+
		"If the issuer has several names, list all of them, comma separated")
	f.StringVar(&o.jwtIssuer.Audience, "jwt-audience", "", "required `audience` (aud) of the tokens of --jwt-issuer")
	f.StringVar(&o.jwtIssuer.Keys, "jwt-keys", "", "`file` or https URL with the public keys of --jwt-issuer, as a JWKS; empty: use the URL in the issuer's discovery document")
	f.StringVar(&o.jwtIssuer.Claim, "jwt-claim", "sub", "`claim` with the client's name. A dot separates the names of nested claims")
	f.StringVar(&o.jwtIssuer.Groups, "jwt-groups-claim", "", "`claim` with the client's groups. In RBAC, they are the Groups jwt:GROUP; empty: no groups")
}

// usesRBAC reports whether RBAC authorizes any clients.
func (o *authOptions) usesRBAC(hasClientCA bool) bool {
	return o.allowServiceAccounts || len(o.jwtIssuerNames) > 0 || hasClientCA
}

func (o *authOptions) validate(c *flagValidator, hasClientCA bool) {
	if o.tokensFile == "" && !o.allowAnonymous && !o.usesRBAC(hasClientCA) {
		c.addErrorf("tokens", "is needed, unless you set --service-accounts, --jwt-issuer, --tls-client-ca or --anonymous")
	}
	if len(o.jwtIssuerNames) > 0 {
		c.require("jwt-audience", o.jwtIssuer.Audience)
		if !strings.HasPrefix(o.jwtIssuerNames[0], "https://") {
			c.require("jwt-keys", o.jwtIssuer.Keys)
		}
		c.require("jwt-claim", o.jwtIssuer.Claim)
	} else if o.jwtIssuer.Audience != "" || o.jwtIssuer.Keys != "" {
		c.addErrorf("jwt-issuer", "is needed with --jwt-audience and --jwt-keys")
	}
	if o.allowServiceAccounts {
		c.require("audience", o.serviceAccountAudience)
	}
}

// staticAuthenticator returns the authenticator for --tokens and --anonymous, which don't use RBAC. It
// returns nil if neither flag is set.
func (o *authOptions) staticAuthenticator() (auth.Authenticator, error) {
	if o.tokensFile == "" && !o.allowAnonymous {
		return nil, nil
	}
	if o.tokensFile == "" {
		return auth.ReadTokens("", o.allowAnonymous)
	}
	text, err := os.ReadFile(o.tokensFile)
	if err != nil {
		return nil, err
	}
	tokens, warnings, err := auth.ParseTokens(o.tokensFile, text, o.allowAnonymous)
	if err != nil {
		return nil, err
	}
	o.tokensFileWarnings = warnings
	return tokens, nil
}

// rbacAuthenticator returns the authenticator that authorizes clients with RBAC, or nil if no flag enables
// one.
func (o *authOptions) rbacAuthenticator(hasClientCA bool, c access.Config) (*access.Access, error) {
	for _, w := range o.tokensFileWarnings {
		c.Logger.Warn("The tokens file may have a mistake", "detail", w)
	}
	if !o.usesRBAC(hasClientCA) {
		return nil, nil
	}
	c.ServiceAccounts, c.Audience = o.allowServiceAccounts, o.serviceAccountAudience
	if len(o.jwtIssuerNames) > 0 {
		o.jwtIssuer.Name, o.jwtIssuer.Also = o.jwtIssuerNames[0], o.jwtIssuerNames[1:]
		c.Outside = &o.jwtIssuer
	}
	return access.New(c)
}
