package auth

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"os"
	"strings"
	"unicode"
)

// Tokens is an Authenticator that knows static tokens from a file.
type Tokens struct {
	// tokens stores hashes instead of the tokens themselves. All hashes have the same length, so every
	// comparison takes the same time.
	tokens         []staticToken
	allowAnonymous bool // clients without a password may connect
}

type staticToken struct {
	hash      [sha256.Size]byte
	principal Principal
}

var anonymousPrincipal = Principal{Name: "anonymous", Rights: Connect}

// ReadTokens reads a tokens file in the format that ParseTokens describes. If file is empty and
// allowAnonymous is true, clients may connect with any password.
func ReadTokens(file string, allowAnonymous bool) (*Tokens, error) {
	if file == "" {
		if !allowAnonymous {
			return nil, errors.New("nobody can connect: set a tokens file, or allow anonymous clients")
		}
		return &Tokens{allowAnonymous: true}, nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	t, _, err := ParseTokens(file, text, allowAnonymous)
	return t, err
}

// ParseTokens parses the content of a tokens file. name is the file name to use in messages. Each line has
// the form "TOKEN PRINCIPAL RIGHTS", where RIGHTS is a comma-separated list of connect, report and watch. "#"
// begins a comment. If allowAnonymous is true, clients without a password may connect too.
//
// The warnings describe lines that are valid but probably mistaken. Warnings and errors never contain a
// token.
func ParseTokens(name string, text []byte, allowAnonymous bool) (t *Tokens, warnings []string, err error) {
	if bytes.ContainsAny(text, "\ufeff\x00") { // a mark would become part of a token, and UTF-16 has zero bytes
		return nil, nil, fmt.Errorf("%s must be UTF-8 without a byte-order mark", name)
	}
	t = &Tokens{allowAnonymous: allowAnonymous}
	lineByHash := map[[sha256.Size]byte]int{}
	n := 0
	for line := range bytes.Lines(text) {
		n++
		line, _, _ = bytes.Cut(line, []byte("#"))
		fields := strings.Fields(string(line))
		if len(fields) == 0 {
			continue
		}
		if len(fields) < 3 {
			return nil, nil, fmt.Errorf("%s:%d: a line is TOKEN PRINCIPAL RIGHTS, and # begins a comment", name, n)
		}
		rights, err := parseRights(strings.Join(fields[2:], ","))
		if err != nil {
			return nil, nil, fmt.Errorf("%s:%d: %w", name, n, err)
		}
		hash := sha256.Sum256([]byte(fields[0]))
		if earlierLine := lineByHash[hash]; earlierLine > 0 {
			warnings = append(warnings, fmt.Sprintf("%s:%d: line %d has the same token, and is ignored: remove one of them", name, n, earlierLine))
		}
		lineByHash[hash] = n
		if problem := describeSuspiciousCharacters(fields[0]); problem != "" {
			warnings = append(warnings, fmt.Sprintf("%s:%d: the token %s: remove that unless clients send it too", name, n, problem))
		}
		t.tokens = append(t.tokens, staticToken{hash, Principal{Name: fields[1], Rights: rights}})
	}
	if len(t.tokens) == 0 {
		return nil, nil, fmt.Errorf("%s: no tokens", name)
	}
	return t, warnings, nil
}

func parseRights(text string) (Rights, error) {
	var r Rights
	for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' }) {
		switch word {
		case "connect":
			r |= Connect
		case "report":
			r |= Report
		case "watch":
			r |= Watch
		default:
			return 0, fmt.Errorf("%q is not a right: connect, report, watch", word)
		}
	}
	return r, nil
}

// describeSuspiciousCharacters describes characters that an editor or a shell has probably added to a token. It
// returns an empty string if there are none.
func describeSuspiciousCharacters(token string) string {
	for _, r := range token {
		if r > unicode.MaxASCII || !unicode.IsPrint(r) {
			return fmt.Sprintf("contains the character %U", r)
		}
	}
	if first, last := token[0], token[len(token)-1]; strings.IndexByte("\"'`", first) >= 0 && first == last {
		return "is in quotes"
	}
	return ""
}

// Authenticate implements Authenticator. The password is the token.
func (t *Tokens) Authenticate(_ context.Context, c Credentials) (Principal, error) {
	hash := sha256.Sum256(c.Password)
	found := -1
	for i := range t.tokens { // compare all tokens, to prevent timing attacks
		if subtle.ConstantTimeCompare(hash[:], t.tokens[i].hash[:]) == 1 {
			found = i
		}
	}
	switch {
	case found >= 0:
		return t.tokens[found].principal, nil
	case t.allowAnonymous && (len(c.Password) == 0 || len(t.tokens) == 0):
		return anonymousPrincipal, nil
	}
	return Principal{}, ErrCredentials
}

// maxTokensForNonBlockingAuth is how many tokens Authenticate can compare in about a microsecond.
const maxTokensForNonBlockingAuth = 64

// Instant reports whether there are so few tokens that Authenticate may run on an event loop. It implements
// [Instant].
func (t *Tokens) Instant() bool { return len(t.tokens) <= maxTokensForNonBlockingAuth }

// MayWatch implements Watchers. Tokens with the right to watch apply to all Presences.
func (t *Tokens) MayWatch(_, _, principal string) bool {
	for i := range t.tokens {
		if p := t.tokens[i].principal; p.Name == principal && p.Rights.Has(Watch) {
			return true
		}
	}
	return false
}
