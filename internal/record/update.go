package record

// WatchUpdate is a batch of changes from a watch. Reset is true in the first update, and in the first one
// after the watch has missed changes. In such an update, Put holds all existing records.
type WatchUpdate[K comparable, V any] struct {
	Reset bool `json:"Reset"`
	// Revision is the etcd revision up to which the watch has seen all changes.
	Revision int64   `json:"Revision"`
	Put      map[K]V `json:"Put"`
	Deleted  []K     `json:"Deleted"`
}
