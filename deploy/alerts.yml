# Prometheus alerts for Ebbmark. They expect a scrape job with the name `ebbmark`.
# docs/monitoring.md says what to do when one fires.
groups:
  - name: ebbmark
    rules:
      - alert: EbbmarkDown
        expr: up{job="ebbmark"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Prometheus has failed to read the metrics of {{ $labels.instance }} for a minute. On Cassandra, other servers take over its topics within 15 seconds. A single server hands out no tasks until it is back."
          runbook_url: docs/monitoring.md#ebbmarkdown

      - alert: EbbmarkNotReady
        expr: ebbmark_ready == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: "/readyz of {{ $labels.instance }} has answered 503 for a minute. Its answer says why."
          runbook_url: docs/monitoring.md#ebbmarknotready

      - alert: EbbmarkShardsWithoutOwner
        expr: sum by (job) (ebbmark_shards_owned) < max by (job) (ebbmark_shards)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "only {{ $value }} shards have a server"
          description: "Some shards have had no server for a minute, so nobody hands out the tasks of their topics. A takeover normally takes less than 15 seconds."
          runbook_url: docs/monitoring.md#ebbmarkshardswithoutowner

      - alert: EbbmarkOldestReadyTooOld
        expr: max by (job) (ebbmark_oldest_ready_seconds) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "a task of a topic in memory has been ready for up to {{ $value | humanizeDuration }}"
          description: "No worker takes it. There are too few workers, none for its topic, or the topic is paused or limited. Change the threshold to the time that your tasks may wait. This alert does not see topics that are not in memory."
          runbook_url: docs/monitoring.md#ebbmarkoldestreadytooold

      - alert: EbbmarkDeadLettersGrowing
        expr: sum by (job) (increase(ebbmark_tasks_dead_lettered_total[15m])) > 10
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} tasks became dead letters within 15 minutes"
          description: "They have used up their attempts, or workers gave them up. A topic keeps its dead letters for deadRetentionMs, 14 days by default."
          runbook_url: docs/monitoring.md#ebbmarkdeadlettersgrowing

      - alert: EbbmarkRedeliveriesHigh
        expr: |
          sum by (job) (rate(ebbmark_tasks_redelivered_total[15m]))
            / sum by (job) (rate(ebbmark_tasks_delivered_total[15m])) > 0.2
          and sum by (job) (rate(ebbmark_tasks_delivered_total[15m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of all deliveries are repetitions"
          description: "Workers fail, die, or hold tasks beyond their leases."
          runbook_url: docs/monitoring.md#ebbmarkredeliverieshigh

      - alert: EbbmarkScannerRepairs
        expr: sum by (job) (increase(ebbmark_scanner_repairs_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "the completion scanner has repaired {{ $value | humanize }} faults"
          description: "Some tasks were late because of a bug or a damaged store. The log names the topics."
          runbook_url: docs/monitoring.md#ebbmarkscannerrepairs

      - alert: EbbmarkScannerStuck
        expr: sum by (job) (increase(ebbmark_scanner_rows_total[1h])) == 0 and sum by (job) (ebbmark_topics_active) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the completion scanner has read nothing for an hour"
          description: "Tasks still run, but a lost timer or index entry would not be repaired."
          runbook_url: docs/monitoring.md#ebbmarkscannerstuck

      - alert: EbbmarkFiringsMissed
        expr: sum by (job) (increase(ebbmark_schedule_firings_missed_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "schedules missed {{ $value | humanize }} runs"
          description: "No server ran for longer than the catchUpMs of the schedules."
          runbook_url: docs/monitoring.md#ebbmarkfiringsmissed

      - alert: EbbmarkServerErrors
        expr: |
          sum by (job, route) (rate(ebbmark_http_request_duration_seconds_count{status="5xx", route!="/readyz"}[5m]))
            / sum by (job, route) (rate(ebbmark_http_request_duration_seconds_count{route!="/readyz"}[5m])) > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls to {{ $labels.route }} fail"
          description: "The server has answered them with 5xx for five minutes. The cause is the store, a limit of the server, or a bug."
          runbook_url: docs/monitoring.md#ebbmarkservererrors

      - alert: EbbmarkEnqueueSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(ebbmark_enqueue_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "one in a hundred enqueues takes {{ $value | humanizeDuration }}"
          description: "This is the time until a task is on disk. Look at ebbmark_store_call_duration_seconds and at the event loop."
          runbook_url: docs/monitoring.md#ebbmarkenqueueslow

      - alert: EbbmarkRequestsRefused
        expr: sum by (job, reason) (increase(ebbmark_requests_refused_total[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the server refuses requests: {{ $labels.reason }}"
          description: "It refused {{ $value | humanize }} within five minutes, to stay within its limits."
          runbook_url: docs/monitoring.md#ebbmarkrequestsrefused

      - alert: EbbmarkMemoryBudgetNearFull
        expr: ebbmark_memory_budget_used_bytes / ebbmark_memory_budget_limit_bytes > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory for {{ $labels.share }}"
          description: "At 100% the server refuses requests with 503 and the code busy."
          runbook_url: docs/monitoring.md#ebbmarkmemorybudgetnearfull

      - alert: EbbmarkConnectionsNearLimit
        expr: ebbmark_connections / ebbmark_connections_limit > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its connections"
          description: "At 100% the server refuses new connections."
          runbook_url: docs/monitoring.md#ebbmarkconnectionsnearlimit

      - alert: EbbmarkStoreErrors
        expr: sum by (job, instance) (rate(ebbmark_store_errors_total[5m])) > 0.1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "the store of {{ $labels.instance }} fails"
          description: "{{ $value | humanize }} calls a second fail. The store is out of reach, full, or damaged."
          runbook_url: docs/monitoring.md#ebbmarkstoreerrors

      - alert: EbbmarkTimersLate
        expr: ebbmark_timer_lag_seconds > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "timers are {{ $value | humanizeDuration }} late on {{ $labels.instance }}"
          description: "More topics fall due than the server can load. Their delayed tasks, retries and deletions are late."
          runbook_url: docs/monitoring.md#ebbmarktimerslate

      - alert: EbbmarkStoreNearFull
        expr: (ebbmark_store_bytes - ebbmark_store_free_bytes) / ebbmark_store_limit_bytes > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the store of {{ $labels.instance }} is {{ $value | humanizePercentage }} full"
          description: "At 100% the server refuses new tasks. Workers still get the tasks that are there."
          runbook_url: docs/monitoring.md#ebbmarkstorenearfull

      - alert: EbbmarkPeersUnreachable
        expr: sum by (job, instance) (rate(ebbmark_peer_errors_total[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not reach other servers"
          description: "Workers that ask this server get fewer tasks of the other servers, and get them later."
          runbook_url: docs/monitoring.md#ebbmarkpeersunreachable

      - alert: EbbmarkEventLoopLag
        expr: nodejs_eventloop_lag_p99_seconds{job="ebbmark"} > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the event loop of {{ $labels.instance }} is blocked for {{ $value | humanizeDuration }}"
          description: "This holds for one in a hundred turns. The process gets too little CPU, or collects garbage."
          runbook_url: docs/monitoring.md#ebbmarkeventlooplag

      - alert: EbbmarkLogLinesDropped
        expr: increase(ebbmark_log_lines_dropped_total[15m]) > 0
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }} has dropped {{ $value | humanize }} log lines"
          description: "The program that reads the log is too slow, and the server does not wait for it."
          runbook_url: docs/monitoring.md#ebbmarkloglinesdropped
