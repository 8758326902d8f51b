package gossip

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/memberlist"
)

// maxEncryptionKeys limits the number of keys, because memberlist tries all of them on each message.
const maxEncryptionKeys = 8

// Keys are the encryption keys for gossip. The first one encrypts, and all of them decrypt. To replace a key
// without losing an agent, change all agents in three steps: add the new key at the end, move it to the
// front, remove the old key.
type Keys [][]byte

func (k Keys) validate() error {
	if len(k) > maxEncryptionKeys {
		return fmt.Errorf("%d keys are too many: use at most %d", len(k), maxEncryptionKeys)
	}
	for _, key := range k {
		switch len(key) {
		case 16, 24, 32:
		default:
			return fmt.Errorf("a key of %d bytes is invalid: use 16, 24 or 32", len(key))
		}
	}
	return nil
}

// ParseKeys reads keys from a file: one per line, in base64.
func ParseKeys(text string) (Keys, error) {
	var k Keys
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		key, err := base64.StdEncoding.DecodeString(line)
		if err != nil {
			return nil, errors.New("a line is not a key in base64")
		}
		k = append(k, key)
	}
	if len(k) == 0 {
		return nil, errors.New("no key")
	}
	return k, k.validate()
}

// Format returns the keys in the format of ParseKeys.
func (k Keys) Format() string {
	var b strings.Builder
	for _, key := range k {
		b.WriteString(base64.StdEncoding.EncodeToString(key) + "\n")
	}
	return b.String()
}

// isSubsetOf reports whether every key of k is also in others.
func (k Keys) isSubsetOf(others Keys) bool {
	return !slices.ContainsFunc(k, func(key []byte) bool {
		return !slices.ContainsFunc(others, func(o []byte) bool { return bytes.Equal(o, key) })
	})
}

// newKeyring returns the keys for memberlist. It returns nil if there are none.
func (k Keys) newKeyring() (*memberlist.Keyring, error) {
	if len(k) == 0 {
		return nil, nil
	}
	return memberlist.NewKeyring(k, k[0])
}

// SetKeys replaces the keys while gossip runs, and reports whether they changed. It can't turn encryption on
// or off. It may be called concurrently.
func (g *Gossip) SetKeys(keys Keys) (changed bool, err error) {
	switch err := keys.validate(); {
	case err != nil:
		return false, fmt.Errorf("gossip: %w", err)
	case g.keyring == nil:
		return false, errors.New("gossip: encryption was off when the agent started: restart the agent")
	case len(keys) == 0:
		return false, errors.New("gossip: at least one key is needed")
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	before := Keys(g.keyring.GetKeys()) // the first key encrypts
	if bytes.Equal(before[0], keys[0]) && before.isSubsetOf(keys) && keys.isSubsetOf(before) {
		return false, nil
	}
	// Add the new keys first, so that messages from all agents can always be decrypted.
	for _, key := range keys {
		if err := g.keyring.AddKey(key); err != nil {
			return false, fmt.Errorf("gossip: add a key: %w", err)
		}
	}
	if err := g.keyring.UseKey(keys[0]); err != nil {
		return true, fmt.Errorf("gossip: use a key: %w", err)
	}
	for _, old := range before {
		if (Keys{old}).isSubsetOf(keys) {
			continue
		}
		if err := g.keyring.RemoveKey(old); err != nil {
			return true, fmt.Errorf("gossip: remove a key: %w", err)
		}
	}
	return true, nil
}
