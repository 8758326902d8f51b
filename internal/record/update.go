package record

// WatchUpdate is a set of changes. Reset is set in the first update of a watch, and in the first one
// after the watch has missed changes. Put then has all records that exist.
type WatchUpdate[K comparable, V any] struct {
	Reset bool `json:"Reset"`
	// Revision up to which the watch has seen everything.
	Revision int64   `json:"Revision"`
	Put      map[K]V `json:"Put"`
	Deleted  []K     `json:"Deleted"`
}
