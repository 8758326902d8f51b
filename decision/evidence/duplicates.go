package evidence

import (
	"cmp"
	"slices"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// DuplicateClients returns the client IDs that several devices use at the same time, sorted by Presence and
// then by start time. If the devices are on different servers, it merges the addresses that each server
// reports.
func (c *Cache) DuplicateClients() []record.DuplicateClientID {
	var all []record.DuplicateClientID
	for _, s := range c.servers {
		if !s.hasLiveRecord {
			continue
		}
		for _, d := range s.record.DuplicateClientIDs {
			same := func(o record.DuplicateClientID) bool { return o.Presence == d.Presence && o.Client == d.Client }
			i := slices.IndexFunc(all, same)
			if i < 0 {
				d.Addresses = slices.Clone(d.Addresses)
				all = append(all, d)
				continue
			}
			all[i].Addresses = append(all[i].Addresses, d.Addresses...)
			if d.Since.Before(all[i].Since) {
				all[i].Since = d.Since
			}
		}
	}
	for i := range all {
		slices.Sort(all[i].Addresses)
		all[i].Addresses = slices.Compact(all[i].Addresses)
	}
	slices.SortFunc(all, func(a, c record.DuplicateClientID) int {
		return cmp.Or(cmp.Compare(a.Presence, c.Presence), a.Since.Compare(c.Since), cmp.Compare(a.Client, c.Client))
	})
	return all
}
