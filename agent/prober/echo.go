package prober

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// The detail of an observation ends up in conditions, Events and recordings, which users share. It may quote a
// application's answer, and applications often repeat parts of the request. These may be credentials.

const (
	hiddenText = "(hidden)"
	// minTruncatedBytes is the shortest beginning of a sent word that counts as its echo.
	minTruncatedBytes = 3
	// minEmbeddedBytes is the shortest sent word that counts as an echo inside a longer word. It leaves the AUTH in
	// Redis's NOAUTH alone.
	minEmbeddedBytes = 5
)

var (
	wordPattern = regexp.MustCompile(`[\pL\pN]+`)
	// hiddenRunPattern matches hidden words with the punctuation between them, which is part of a password too.
	hiddenRunPattern = regexp.MustCompile(`\(hidden\)([[:punct:]]*\(hidden\))+`)
)

// hideEcho replaces the words of an answer that repeat what the probe has sent.
func hideEcho(answer, sent string) string {
	sentWords := wordPattern.FindAllString(strings.ToLower(sent), -1)
	answer = wordPattern.ReplaceAllStringFunc(answer, func(word string) string {
		lower := strings.ToLower(word)
		if slices.ContainsFunc(sentWords, func(sentWord string) bool { return isEcho(lower, sentWord) }) {
			return hiddenText
		}
		return word
	})
	return hiddenRunPattern.ReplaceAllLiteralString(answer, hiddenText)
}

func isEcho(word, sentWord string) bool {
	return word == sentWord ||
		len(word) >= minTruncatedBytes && strings.HasPrefix(sentWord, word) ||
		len(sentWord) >= minEmbeddedBytes && strings.Contains(word, sentWord)
}

// secretsOf returns the parts of a request that a user may have chosen.
func secretsOf(req *http.Request) string {
	parts := []string{req.URL.RequestURI(), req.URL.Path}
	if req.Host != req.URL.Host {
		parts = append(parts, req.Host)
	}
	for _, values := range req.Header {
		parts = append(parts, values...)
	}
	return strings.Join(parts, " ")
}

// withoutEcho wraps an error of net/http, which quotes an answer that it can't parse.
func withoutEcho(err error, req *http.Request) error {
	if isClassified(err) {
		return err
	}
	return echoError{err, req}
}

type echoError struct {
	cause   error
	request *http.Request
}

func (e echoError) Error() string { return hideEcho(e.cause.Error(), secretsOf(e.request)) }

func (e echoError) Unwrap() error { return e.cause }
