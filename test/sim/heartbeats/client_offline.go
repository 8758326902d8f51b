package heartbeats

// injectClientDeath ends a random fraction of the clients of the target servers. They send nothing more, as if
// they had lost their power.
func (cl *simCluster) injectClientDeath(s *FaultStep, targetIDs []int) {
	share := s.floatArg("share", 1)
	for _, i := range targetIDs {
		for _, c := range cl.clients {
			if !c.isAgent && c.state != clientDead && !c.offline && c.serverIndex == int32(i) && cl.rnd.Float64() < share {
				c.setState(clientDead)
				c.diedAt = cl.now
			}
		}
	}
}

// declareOffline marks the client as offline in etcd. If the client runs, this normally counts as an error of
// Rollcall. The exception is a client that may have been unable to connect during its lease, because a server
// was unreachable or no healthy server accepted clients.
func (c *simClient) declareOffline() {
	c.offline = true
	cl := c.cluster
	if c.isAgent {
		cl.etcd.putAgentSession(int(c.node), int(c.sessionIndex), c.serverInstanceInEtcd, true)
		return
	}
	if c.state == clientDead {
		cl.checker.longestDeathToOffline = max(cl.checker.longestDeathToOffline, cl.now-c.diedAt)
		return
	}
	cut := cl.now-cl.networkHealedAt < c.cfg.leaseDuration || cl.checker.hadTotalOutageWithin(c.cfg.leaseDuration)
	for _, s := range cl.servers {
		cut = cut || !s.dead && (cl.isPartitioned(c.networkLocation, s.networkLocation) || cl.isPartitioned(s.networkLocation, c.networkLocation))
	}
	if cut {
		cl.checker.offlineClients++
		return
	}
	cl.checker.falseOfflineClients++
	cl.checker.noteViolation(InvariantNoClientFalselyOffline, "a running client is marked offline")
}
