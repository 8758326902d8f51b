package main

import (
	"fmt"
	"net/http"
	"strconv"
	"sync"
)

// ledger is the storage of the primary. It refuses writes with an old token. Only the storage can
// do this, because a primary that was suspended doesn't know that the standby has taken over.
type ledger struct {
	mu            sync.Mutex
	latestToken   int64
	holder        string
	entries       []ledgerEntry
	refusedWrites map[string]int // how many writes were refused, by member
}

type ledgerEntry struct {
	holder, value string
	token         int64
}

// write appends a value. It refuses a token that is older than the latest one, or that belongs to
// another member.
func (l *ledger) write(holder string, token int64, value string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if token < l.latestToken || token == l.latestToken && holder != l.holder && l.holder != "" {
		if l.refusedWrites == nil {
			l.refusedWrites = map[string]int{}
		}
		l.refusedWrites[holder]++
		return false
	}
	l.latestToken, l.holder = token, holder
	l.entries = append(l.entries, ledgerEntry{holder, value, token})
	return true
}

// ServeHTTP accepts PUT ?holder=…&token=…&value=…
func (l *ledger) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	token, err := strconv.ParseInt(q.Get("token"), 10, 64)
	switch {
	case r.Method != http.MethodPut || err != nil:
		http.Error(w, "PUT ?holder=NAME&token=NUMBER&value=TEXT", http.StatusBadRequest)
	case !l.write(q.Get("holder"), token, q.Get("value")):
		http.Error(w, fmt.Sprintf("another member than %s is the primary now", q.Get("holder")), http.StatusConflict)
	}
}
