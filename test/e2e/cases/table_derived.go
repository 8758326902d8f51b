package main

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// stockServer is a program with the readiness probe that its users give it, and a library of programs/clients.py.
type stockServer struct {
	server
	library string
}

var stockServers = []stockServer{
	{nginx(1).named("nginx").with(httpReadiness), "http"},
	{syncGunicorn(2).named("gunicorn").with(httpReadiness), "http"},
	{node.named("node").with(httpReadiness), "http"},
	{jvm(10).named("jvm").with(httpReadiness), "http"},
	{redis.named("redis").with(execReadiness("redis-cli -p 8080 ping")), "redis"},
	{postgres.named("postgres").with(execReadiness("/usr/lib/postgresql/*/bin/pg_isready -h 127.0.0.1 -p 8080 -U postgres")), "psycopg"},
	{haproxy.named("haproxy").with(tcpReadiness), "http"},
	{memcached.named("memcached"), "memcached"},
}

func (s stockServer) clients() clients { return python(s.library, 12).each(500 * time.Millisecond) }

// derivedCases have no Presence of their own. Rollcall derives one from each Service.
func derivedCases() (all []testCase) {
	advise, automatic := protection{derivedMode: v1alpha1.ModeAdvise}, protection{derivedMode: v1alpha1.ModeAutomatic}
	for _, s := range stockServers {
		c := testCase{
			name: "derived-" + s.name, needs: withExtras, server: s.named("web"), presence: advise, clients: []clients{s.clients()},
			fault: ofPod("a pod is stopped, in mode `Advise`", stop), watch: pastDeadline, want: []expectation{reportedWithin(6 * time.Second), listsHang, harmless},
		}
		all = append(all, c)
		if s.name == "node" || s.name == "redis" { // one with probes, and one without
			c.name, c.presence, c.fault = c.name+"-automatic", automatic, stopped
			c.want = []expectation{leavesWithin(10 * time.Second), nothingFailsBefore(defaultDeadline), rescued(defaultDeadline + 6*time.Second), leavesService}
			all = append(all, c)
		}
	}
	for group := range slices.Chunk(stockServers, 4) {
		c := testCase{needs: withExtras, weight: saturating, server: group[0].named("web"), presence: advise, clients: []clients{group[0].clients()}, watch: 10 * time.Second}
		steps, names := []step{rollOut("web")}, []string{group[0].name}
		for _, s := range group[1:] {
			c.others, c.clients, steps, names = append(c.others, s.server), append(c.clients, s.clients().of(s.name)), append(steps, rollOut(s.name)), append(names, s.name)
		}
		c.name, c.fault = "derived-rollouts-"+names[0], noFault("rolling updates of "+strings.Join(names, ", "), steps...)
		all = append(all, c)
	}
	return all
}
