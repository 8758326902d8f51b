package core

import "time"

// DecideFromScratch is Decide with a new inventory, and a full judgement of all nodes and pods.
func (c *Core) DecideFromScratch(now time.Time, storeUnavailableFor time.Duration) Decision {
	c.builder, c.skipsNothing = newInventoryBuilder(c.cfg, c.objects), true
	c.outages.ForgetIndex()
	return c.Decide(now, storeUnavailableFor)
}
