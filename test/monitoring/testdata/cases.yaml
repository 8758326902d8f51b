rule_files: [rules.yaml]
tests:
  - name: the first Failover alerts once, also while the controllers are replaced
    interval: 1m
    input_series:
      - series: rollcall_last_failover_timestamp_seconds{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="web",result="Acted"}
        values: _ 50 stale
      - series: rollcall_last_failover_timestamp_seconds{namespace="rollcall-system",pod="rollcall-b",workload_namespace="shop",presence="web",result="Acted"}
        values: _ _ _ 50+0x20
      - series: rollcall_last_failover_timestamp_seconds{namespace="another-installation",pod="rollcall-a",workload_namespace="im",presence="chat",result="Acted"}
        values: _ 50+0x20
    promql_expr_test:
      - expr: count_over_time(ALERTS{presence!=""}[1h])
        eval_time: 20m
        exp_samples:
          - {value: 10, labels: '{alertname="RollcallActed",alertstate="firing",severity="warning",namespace="shop",workload_namespace="shop",presence="web"}'}

  - name: clients that stay on a failed pod alert for 15 minutes
    interval: 1m
    input_series:
      - series: rollcall_last_failover_timestamp_seconds{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="web",result="TimedOut"}
        values: _ 50+0x20
      - series: rollcall_last_failover_timestamp_seconds{namespace="rollcall-system",pod="rollcall-a",workload_namespace="im",presence="chat",result="Advised"}
        values: _ 50+0x20
    promql_expr_test:
      - expr: sum by (alertname, severity, namespace, presence) (count_over_time(ALERTS{presence!=""}[1h]))
        eval_time: 20m
        exp_samples:
          - {value: 15, labels: '{alertname="RollcallFailoversFail",severity="warning",namespace="shop",presence="web"}'}
          - {value: 15, labels: '{alertname="RollcallFailoverAdvised",severity="warning",namespace="im",presence="chat"}'}

  - name: a late undo ends RollcallActed at once, and only for its own Presence
    interval: 1m
    input_series:
      - series: rollcall_last_failover_timestamp_seconds{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="web",result="Acted"}
        values: _ 50 50 stale
      - series: rollcall_last_failover_timestamp_seconds{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="web",result="Undone"}
        values: _ _ _ 170+0x20
      - series: rollcall_last_failover_timestamp_seconds{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="db",result="Acted"}
        values: _ 50 stale
    promql_expr_test:
      - expr: sum by (alertname, severity, namespace, presence) (count_over_time(ALERTS{presence!=""}[1h]))
        eval_time: 20m
        exp_samples:
          - {value: 2, labels: '{alertname="RollcallActed",severity="warning",namespace="shop",presence="web"}'}
          - {value: 15, labels: '{alertname="RollcallMoveUndone",severity="warning",namespace="shop",presence="web"}'}
          - {value: 10, labels: '{alertname="RollcallActed",severity="warning",namespace="shop",presence="db"}'}

  - name: an undo doesn't hide another move that stays
    interval: 1m
    input_series:
      - series: rollcall_last_failover_timestamp_seconds{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="web",result="Acted"}
        values: _ 50 110 50+0x20
      - series: rollcall_last_failover_timestamp_seconds{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="web",result="Undone"}
        values: _ _ _ 170+0x20
      - series: rollcall_last_failover_timestamp_seconds{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="db",result="Undone"}
        values: _ 50+0x20
      - series: rollcall_last_failover_timestamp_seconds{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="db",result="Acted"}
        values: _ _ _ 170+0x20
    promql_expr_test:
      - expr: sum by (alertname, severity, namespace, presence) (count_over_time(ALERTS{presence!=""}[1h]))
        eval_time: 20m
        exp_samples:
          - {value: 10, labels: '{alertname="RollcallActed",severity="warning",namespace="shop",presence="web"}'}
          - {value: 15, labels: '{alertname="RollcallMoveUndone",severity="warning",namespace="shop",presence="web"}'}
          - {value: 10, labels: '{alertname="RollcallActed",severity="warning",namespace="shop",presence="db"}'}
          - {value: 15, labels: '{alertname="RollcallMoveUndone",severity="warning",namespace="shop",presence="db"}'}

  - name: a lack of room alerts the Service's owner, unless it is brief
    interval: 1m
    input_series:
      - series: rollcall_peers_lack_room{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="web"}
        values: 1+0x3
      - series: rollcall_peers_lack_room{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="db"}
        values: _ _ _ 1
    promql_expr_test:
      - expr: count by (alertname, namespace, presence) (ALERTS{alertstate="firing",presence!=""})
        eval_time: 3m
        exp_samples:
          - {value: 1, labels: '{alertname="RollcallNoRoom",namespace="shop",presence="web"}'}

  - name: stranded clients alert the Service's owner, unless their wait is brief
    interval: 1m
    input_series:
      - series: rollcall_stranded_clients{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="web"}
        values: 9 stale 9 9 9
      - series: rollcall_stranded_clients{namespace="rollcall-system",pod="rollcall-a",workload_namespace="shop",presence="db"}
        values: 9 stale
    promql_expr_test:
      - expr: count by (alertname, namespace, presence) (ALERTS{alertstate="firing",presence!=""})
        eval_time: 4m
        exp_samples:
          - {value: 1, labels: '{alertname="RollcallClientsStranded",namespace="shop",presence="web"}'}

  - name: a stop is critical, unless the Presence wouldn't act anyway
    interval: 1m
    input_series:
      - series: rollcall_failover_stopped{namespace="rollcall-system",pod="rollcall-a",reason="StoreAway"}
        values: 1+0x6
      - series: rollcall_failover_stopped{namespace="rollcall-system",pod="rollcall-a",reason="Paused"}
        values: 1+0x6
      - series: rollcall_failover_stopped{namespace="rollcall-system",pod="rollcall-a",reason="TooManyLost",workload_namespace="shop",presence="web",mode="Automatic"}
        values: 1+0x6
      - series: rollcall_failover_stopped{namespace="rollcall-system",pod="rollcall-a",reason="TooManyLost",workload_namespace="im",presence="chat",mode="Advise"}
        values: 1+0x6
    promql_expr_test:
      - expr: ALERTS{alertname="RollcallFrozen",alertstate="firing"}
        eval_time: 4m
      - expr: sum by (severity, reason, namespace, presence) (ALERTS{alertname="RollcallFrozen",alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {value: 1, labels: '{severity="critical",reason="StoreAway"}'}
          - {value: 1, labels: '{severity="critical",reason="TooManyLost",namespace="shop",presence="web"}'}
          - {value: 1, labels: '{severity="warning",reason="TooManyLost",namespace="im",presence="chat"}'}
