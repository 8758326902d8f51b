package v1alpha1

import (
	"encoding/json"
	"fmt"
)

// YAML 1.1, which kubectl reads, turns Off without quotes into the boolean false. The schemas of
// all modes therefore accept false, and these methods read it as Off. Go programs always write
// "Off".

// UnmarshalJSON reads false as ModeOff.
func (m *FailoverMode) UnmarshalJSON(raw []byte) error { return unmarshalMode(m, raw, ModeOff) }

// UnmarshalJSON reads false as OnDeadOff.
func (m *OnDeadMode) UnmarshalJSON(raw []byte) error { return unmarshalMode(m, raw, OnDeadOff) }

// UnmarshalJSON reads false as SeverOff.
func (m *SeverMode) UnmarshalJSON(raw []byte) error { return unmarshalMode(m, raw, SeverOff) }

// UnmarshalJSON reads false as HandoverOff.
func (m *HandoverMode) UnmarshalJSON(raw []byte) error { return unmarshalMode(m, raw, HandoverOff) }

func unmarshalMode[M ~string](mode *M, raw []byte, off M) error {
	if string(raw) == "false" {
		*mode = off
		return nil
	}
	s := string(*mode) // JSON null leaves the current mode unchanged
	if err := json.Unmarshal(raw, &s); err != nil {
		return fmt.Errorf("a mode is a word such as %q, and not %s", off, raw)
	}
	*mode = M(s)
	return nil
}
