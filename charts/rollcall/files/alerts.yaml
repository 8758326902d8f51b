- name: rollcall
  rules:
    - alert: RollcallNobodyLeads
      expr: (sum(rollcall_controller_leading{POD_SELECTOR}) or vector(0)) < 1
      for: 1m
      labels: {severity: critical}
      annotations:
        runbook_url: RUNBOOKS/RollcallNobodyLeads.md
        summary: No Rollcall controller is leading, so clients of hung servers aren't moved.
        description: Read the controllers' logs, and check that etcd is running.
    - alert: RollcallEtcdAway
      expr: max(rollcall_store_away_seconds{POD_SELECTOR}) > 5
      for: 30s
      labels: {severity: critical}
      annotations:
        runbook_url: RUNBOOKS/RollcallEtcdAway.md
        summary: etcd doesn't answer Rollcall.
        description: Servers still answer heartbeats. Until etcd is back, Rollcall moves no clients and marks none offline.
    - alert: RollcallTransitionsWait
      expr: max by (pod) (rollcall_recorder_waiting{POD_SELECTOR}) > 10000
      for: 1m
      labels: {severity: warning}
      annotations:
        runbook_url: RUNBOOKS/RollcallTransitionsWait.md
        summary: '{{ $labels.pod }} has {{ $value }} changes of clients that are not in etcd yet.'
        description: etcd is down, or too slow for the number of clients that connect and disconnect.
    - alert: RollcallClientsRefused
      expr: sum by (pod, reason) (rate(rollcall_server_refusals_total{POD_SELECTOR,reason!~"topic|filter|payload|too-large"}[5m])) > 10
      for: 10m
      labels: {severity: warning}
      annotations:
        runbook_url: RUNBOOKS/RollcallClientsRefused.md
        summary: '{{ $labels.pod }} refuses {{ $value | humanize }} clients per second ({{ $labels.reason }}).'
        description: If the server has no capacity, this ends by itself. If credentials are wrong, correct them.
    - alert: RollcallFailoversFail
      expr: sum(increase(rollcall_failovers_finished_total{POD_SELECTOR,outcome="TimedOut"}[15m])) > 0
      labels: {severity: warning}
      annotations:
        runbook_url: RUNBOOKS/RollcallFailoversFail.md
        summary: A Failover has timed out.
        description: '`kubectl get failovers -A` shows which one. Its conditions show the reason.'
    - alert: RollcallActed
      expr: >-
        sum(increase(rollcall_failover_directed_seconds_count{POD_SELECTOR}[10m])) > 0
        or sum(increase(rollcall_sweep_connections_total{POD_SELECTOR}[10m])) > 0
        or sum(increase(rollcall_sever_connections_total{POD_SELECTOR}[10m])) > 0
        and sum(increase(rollcall_failovers_decided_total{POD_SELECTOR,reason="Stuck"}[10m])) > 0
      labels: {severity: warning}
      annotations:
        runbook_url: RUNBOOKS/RollcallActed.md
        summary: Rollcall has moved the clients of a failed pod, process or node.
        description: '`kubectl get failovers -A` shows which one.'
    - alert: RollcallFailoverAdvised
      expr: sum(increase(rollcall_failovers_finished_total{POD_SELECTOR,outcome="Advised"}[15m])) > 0
      labels: {severity: critical}
      annotations:
        runbook_url: RUNBOOKS/RollcallFailoverAdvised.md
        summary: A server has failed, and its clients wait for you to move them.
        description: 'Its Presence has the mode Advise, or Rollcall only observes. `kubectl get failovers -A` shows the server.'
    - alert: RollcallFrozen
      expr: max by (reason) (rollcall_frozen_presences{POD_SELECTOR,reason!="Paused"}) > 0
      for: 5m
      labels: {severity: critical}
      annotations:
        runbook_url: RUNBOOKS/RollcallFrozen.md
        summary: Failover is stopped ({{ $labels.reason }}).
        description: Too many servers or nodes seem to have failed, or Rollcall can't be sure. It moves no clients until that has passed.
    - alert: RollcallPaused
      expr: max(rollcall_frozen_presences{POD_SELECTOR,reason="Paused"}) > 0
      for: 4h
      labels: {severity: warning}
      annotations:
        runbook_url: RUNBOOKS/RollcallPaused.md
        summary: Rollcall has been paused for hours.
        description: Perhaps somebody has forgotten it. `rollcall resume` ends the pause, and shows who started it and why.
    - alert: RollcallAgentWithoutServer
      expr: rollcall_agent_report_sessions{POD_SELECTOR} == 0
      for: 2m
      labels: {severity: warning}
      annotations:
        runbook_url: RUNBOOKS/RollcallAgentWithoutServer.md
        summary: The agent {{ $labels.pod }} isn't connected to a heartbeat server.
        description: Its node has the status Silent, and its observations don't count.
    - alert: RollcallGossipApart
      # Each agent counts the other agents.
      expr: count(rollcall_gossip_members{POD_SELECTOR}) - 1 - min(rollcall_gossip_members{POD_SELECTOR}) > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        runbook_url: RUNBOOKS/RollcallGossipApart.md
        summary: An agent can't reach {{ $value }} other agents.
        description: Agents need port 7946 for TCP and UDP between nodes, and the same gossip key.
