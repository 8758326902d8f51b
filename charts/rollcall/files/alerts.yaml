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
    # The next seven alerts get the workload's namespace, because an AlertmanagerConfig routes by that label.
    # max_over_time keeps an alert firing while the controllers restart, or if the Failover is deleted.
    - alert: RollcallFailoversFail
      expr: time() - max by (workload_namespace, presence) (max_over_time(rollcall_last_failover_timestamp_seconds{POD_SELECTOR,result="TimedOut"}[15m])) < 15 * 60
      labels: {severity: warning, namespace: '{{ $labels.workload_namespace }}'}
      annotations:
        runbook_url: RUNBOOKS/RollcallFailoversFail.md
        summary: A Failover of {{ $labels.workload_namespace }}/{{ $labels.presence }} has timed out.
        description: '`kubectl get failovers -n {{ $labels.workload_namespace }}` shows which one. Its conditions show the reason.'
    - alert: RollcallActed
      # max_over_time also remembers a move that was undone since. So after an undo, only the present value counts.
      expr: >-
        time() - max by (workload_namespace, presence) (max_over_time(rollcall_last_failover_timestamp_seconds{POD_SELECTOR,result="Acted"}[10m])) < 10 * 60
        unless (
        time() - max by (workload_namespace, presence) (max_over_time(rollcall_last_failover_timestamp_seconds{POD_SELECTOR,result="Undone"}[10m])) < 10 * 60
        unless time() - max by (workload_namespace, presence) (rollcall_last_failover_timestamp_seconds{POD_SELECTOR,result="Acted"}) < 10 * 60
        )
      labels: {severity: warning, namespace: '{{ $labels.workload_namespace }}'}
      annotations:
        runbook_url: RUNBOOKS/RollcallActed.md
        summary: Rollcall has moved clients of {{ $labels.workload_namespace }}/{{ $labels.presence }} away from a failed pod, process or node.
        description: '`kubectl get failovers -n {{ $labels.workload_namespace }} -o wide` names it, and the cause. For a pod, `kubectl presence why POD -n {{ $labels.workload_namespace }}` has the evidence.'
    - alert: RollcallMoveUndone
      expr: time() - max by (workload_namespace, presence) (max_over_time(rollcall_last_failover_timestamp_seconds{POD_SELECTOR,result="Undone"}[15m])) < 15 * 60
      labels: {severity: warning, namespace: '{{ $labels.workload_namespace }}'}
      annotations:
        runbook_url: RUNBOOKS/RollcallMoveUndone.md
        summary: A pod of {{ $labels.workload_namespace }}/{{ $labels.presence }} is slow or fails requests. Moving its clients didn't help, so Rollcall has undone the move.
        description: 'The other pods may lack capacity. `kubectl get failovers -n {{ $labels.workload_namespace }}` names the pod, and `kubectl presence why POD -n {{ $labels.workload_namespace }}` has the figures.'
    - alert: RollcallNoRoom
      expr: max by (workload_namespace, presence) (rollcall_peers_lack_room{POD_SELECTOR}) > 0
      for: 30s
      labels: {severity: warning, namespace: '{{ $labels.workload_namespace }}'}
      annotations:
        runbook_url: RUNBOOKS/RollcallNoRoom.md
        summary: A pod of {{ $labels.workload_namespace }}/{{ $labels.presence }} serves its clients badly, and the other pods are too busy to take them.
        description: 'Add pods. `kubectl presence why -n {{ $labels.workload_namespace }}` names the pod.'
    - alert: RollcallClientsStranded
      # The clients of a slow pod don't wait at every moment, and the pod returns between its trials.
      expr: max by (workload_namespace, presence) (max_over_time(rollcall_stranded_clients{POD_SELECTOR}[2m])) > 0
      for: 3m
      labels: {severity: warning, namespace: '{{ $labels.workload_namespace }}'}
      annotations:
        runbook_url: RUNBOOKS/RollcallClientsStranded.md
        summary: Clients wait for a bad pod of {{ $labels.workload_namespace }}/{{ $labels.presence }}, and Rollcall can't move them.
        description: '`kubectl presence why -n {{ $labels.workload_namespace }}` names the pod, and says why they stay.'
    - alert: RollcallFailoverAdvised
      expr: time() - max by (workload_namespace, presence) (max_over_time(rollcall_last_failover_timestamp_seconds{POD_SELECTOR,result="Advised"}[15m])) < 15 * 60
      labels: {severity: warning, namespace: '{{ $labels.workload_namespace }}'}
      annotations:
        runbook_url: RUNBOOKS/RollcallFailoverAdvised.md
        summary: A server of {{ $labels.workload_namespace }}/{{ $labels.presence }} has failed, and its clients wait for you to move them.
        description: 'The Presence has the mode Advise, or Rollcall only observes. `kubectl get failovers -n {{ $labels.workload_namespace }}` shows the server.'
    - alert: RollcallFrozen
      # This alert may have no namespace. A template with an empty result would appear verbatim in the series ALERTS.
      expr: >-
        label_replace(max by (workload_namespace, presence, mode, reason) (rollcall_failover_stopped{POD_SELECTOR,reason!="Paused"}) > 0,
        "namespace", "$1", "workload_namespace", "(.+)")
      for: 5m
      labels:
        severity: '{{ if eq $labels.mode "Advise" "Off" }}warning{{ else }}critical{{ end }}'
      annotations:
        runbook_url: RUNBOOKS/RollcallFrozen.md
        summary: Failover is stopped{{ if $labels.presence }} for {{ $labels.workload_namespace }}/{{ $labels.presence }}{{ end }} ({{ $labels.reason }}).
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
