package main

import (
	"fmt"
	"net/http"
	"strconv"
	"sync"
)

// fencedStore is the ledger that the primary writes to. It refuses writes with an outdated fencing token. The
// storage has to make this check, because a suspended primary doesn't know that the standby has taken over.
type fencedStore struct {
	mu                    sync.Mutex
	latestFencingToken    int64
	tokenHolder           string
	entries               []storedWrite
	refusedWritesByMember map[string]int // how many writes were refused, by member
}

type storedWrite struct {
	writerID, value string
	fencingToken    int64
}

// write appends a value. It refuses a token that is older than the latest one, or that belongs to
// another member.
func (l *fencedStore) write(holder string, token int64, value string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if token < l.latestFencingToken || token == l.latestFencingToken && holder != l.tokenHolder && l.tokenHolder != "" {
		if l.refusedWritesByMember == nil {
			l.refusedWritesByMember = map[string]int{}
		}
		l.refusedWritesByMember[holder]++
		return false
	}
	l.latestFencingToken, l.tokenHolder = token, holder
	l.entries = append(l.entries, storedWrite{holder, value, token})
	return true
}

// ServeHTTP handles a write request, which is a PUT with the query parameters holder, token and value.
func (l *fencedStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	token, err := strconv.ParseInt(q.Get("token"), 10, 64)
	switch {
	case r.Method != http.MethodPut || err != nil:
		http.Error(w, "PUT ?holder=NAME&token=NUMBER&value=TEXT", http.StatusBadRequest)
	case !l.write(q.Get("holder"), token, q.Get("value")):
		http.Error(w, fmt.Sprintf("another member than %s is the primary now", q.Get("holder")), http.StatusConflict)
	}
}
