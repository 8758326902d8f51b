package auth

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTokensFileToleratesFormatting(t *testing.T) {
	for _, c := range []struct {
		name, text, want string // want is part of the only warning; empty: there is none
	}{
		{"with one token", "secret eve connect,watch\n", ""},
		{"with CRLF, trailing spaces and no last newline", "# who\r\n\r\nsecret\teve  connect,watch  ", ""},
		{"with a space behind the comma", "secret eve connect, watch", ""},
		{"with a second token in quotes", "secret eve connect,watch\n\"other\" bob connect", "tokens:2: the token is in quotes"},
		{"with an invisible character", "secret eve connect,watch\not\u200bher bob connect", "tokens:2: the token contains the character U+200B"},
		{"with a token in two lines", "secret bob connect\nsecret eve connect,watch", "tokens:2: line 1 has the same token, and is ignored"},
	} {
		t.Run(c.name, func(t *testing.T) {
			tokens, warnings, err := ParseTokens("tokens", []byte(c.text), false)
			if err != nil {
				t.Fatal(err)
			}
			got, err := tokens.Authenticate(t.Context(), Credentials{Password: []byte("secret")})
			if want := (Principal{Name: "eve", Rights: Connect | Watch}); got != want || err != nil {
				t.Errorf("the token belongs to %+v (error %v), want %+v", got, err, want)
			}
			if len(warnings) > 1 || !strings.Contains(strings.Join(warnings, ""), c.want) || c.want == "" && len(warnings) > 0 {
				t.Errorf("warnings: %q, want one with %q", warnings, c.want)
			}
		})
	}
}

func TestParseTokensReportsLineOfError(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{"secret eve connect\nse#cret bob connect", "tokens:2: a line is TOKEN PRINCIPAL RIGHTS"},
		{"secret eve fly", `tokens:1: "fly" is not a right`},
		{"# nothing", "tokens: no tokens"},
	} {
		if _, _, err := ParseTokens("tokens", []byte(c.text), true); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: %v, want %q", c.text, err, c.want)
		}
	}
}

func TestTokenSetsPrincipalAndRights(t *testing.T) {
	file := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte("# who may come\nt0p agent connect,report\n\nsecret app connect # one\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	closed, err := ReadTokens(file, false)
	if err != nil {
		t.Fatal(err)
	}
	open, err := ReadTokens(file, true)
	if err != nil {
		t.Fatal(err)
	}
	anyone, err := ReadTokens("", true)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name     string
		a        *Tokens
		password string
		want     Principal // zero: authentication must fail
	}{
		{"a valid token", closed, "t0p", Principal{Name: "agent", Rights: Connect | Report}},
		{"another valid token", closed, "secret", Principal{Name: "app", Rights: Connect}},
		{"a wrong token", closed, "t0", Principal{}},
		{"no token", closed, "", Principal{}},
		{"no token, with anonymous clients allowed", open, "", Principal{Name: "anonymous", Rights: Connect}},
		{"a wrong token, with anonymous clients allowed", open, "t0", Principal{}},
		{"a valid token, with anonymous clients allowed", open, "t0p", Principal{Name: "agent", Rights: Connect | Report}},
		{"any password, without a token file", anyone, "x", Principal{Name: "anonymous", Rights: Connect}},
	} {
		got, err := c.a.Authenticate(context.Background(), Credentials{Password: []byte(c.password)})
		if got != c.want || (err != nil) != (c.want.Name == "") || err != nil && !errors.Is(err, ErrCredentials) {
			t.Errorf("%s: got %+v and error %v, want %+v", c.name, got, err, c.want)
		}
	}
}

func TestReadTokensReportsLineOfError(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{"a b", ":1: a line is TOKEN PRINCIPAL RIGHTS"},
		{"a b connect\nc d fly", `:2: "fly" is not a right`},
		{"# nothing", "no tokens"},
	} {
		file := filepath.Join(t.TempDir(), "tokens")
		if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadTokens(file, false); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: %v, want %q", c.text, err, c.want)
		}
	}
	if _, err := ReadTokens("", false); err == nil {
		t.Error("neither tokens nor anonymous clients are allowed, but this is accepted")
	}
}
