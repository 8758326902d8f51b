package effect

import (
	"encoding/json"
	"fmt"
	"reflect"
)

// Envelope wraps an effect for JSON. It adds the name of the effect's type, so that the effect can be
// decoded.
type Envelope struct{ Effect }

type envelopeJSON struct {
	Kind  string          `json:"kind"`
	Value json.RawMessage `json:"value"`
}

// TypeRegistry maps the names in recordings to Go types, so that a decoder knows which type to create.
type TypeRegistry map[string]reflect.Type

// NameOf returns the name of a type.
func (r TypeRegistry) NameOf(t reflect.Type) (string, error) {
	for name, kind := range r {
		if kind == t {
			return name, nil
		}
	}
	return "", fmt.Errorf("the type %s has no name in recordings", t)
}

// TypesByName maps the names in recordings to the types of effects. The names are the stored format and must
// never change.
var TypesByName = TypeRegistry{
	"CreateFailover":  reflect.TypeFor[CreateFailover](),
	"WriteFailover":   reflect.TypeFor[WriteFailoverStatus](),
	"DeleteFailover":  reflect.TypeFor[DeleteFailover](),
	"Direct":          reflect.TypeFor[PutDirective](),
	"Withdraw":        reflect.TypeFor[DeleteDirective](),
	"CountSessions":   reflect.TypeFor[CountSessions](),
	"ReadLives":       reflect.TypeFor[ListServerInstances](),
	"Sweep":           reflect.TypeFor[ExpireOrphans](),
	"SetLabel":        reflect.TypeFor[SetAcceptingLabel](),
	"SetGate":         reflect.TypeFor[SetReadinessGate](),
	"SetOutOfService": reflect.TypeFor[SetOutOfService](),
	"TestAdmission":   reflect.TypeFor[TestAdmission](),
	"Evict":           reflect.TypeFor[EvictPod](),
	"TestEviction":    reflect.TypeFor[TestEviction](),
	"Taint":           reflect.TypeFor[UpdateTaint](),
	"MarkNode":        reflect.TypeFor[SetNodeCondition](),
	"WritePresence":   reflect.TypeFor[WritePresenceStatus](),
	"Keep":            reflect.TypeFor[PutCheckpoint](),
	"Forget":          reflect.TypeFor[DeleteCheckpoint](),
	"Unseat":          reflect.TypeFor[RevokeLeadership](),
	"AskPermission":   reflect.TypeFor[CheckPermission](),
	"ReadWorkload":    reflect.TypeFor[ReadWorkloadSelector](),
	"StateChanged":    reflect.TypeFor[StateChanged](),
	"Event":           reflect.TypeFor[Event](),
}

// MarshalJSON implements json.Marshaler.
func (env Envelope) MarshalJSON() ([]byte, error) {
	value, err := json.Marshal(env.Effect)
	if err != nil {
		return nil, err
	}
	kind, err := TypesByName.NameOf(reflect.TypeOf(env.Effect))
	if err != nil {
		return nil, err
	}
	return json.Marshal(envelopeJSON{kind, value})
}

// UnmarshalJSON implements json.Unmarshaler.
func (env *Envelope) UnmarshalJSON(text []byte) error {
	var raw envelopeJSON
	if err := json.Unmarshal(text, &raw); err != nil {
		return err
	}
	kind, known := TypesByName[raw.Kind]
	if !known {
		return fmt.Errorf("unknown effect %q", raw.Kind)
	}
	e := reflect.New(kind)
	if err := json.Unmarshal(raw.Value, e.Interface()); err != nil {
		return err
	}
	env.Effect = e.Elem().Interface().(Effect)
	return nil
}
