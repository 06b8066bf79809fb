# Prometheus alert rules for rdq. The reference explains each metric, and the runbook says what to do.
#
# Each runbook_url leads to runbook.md. Replace https://docs.example.com/rdq by the address of your copy.
# Each console_url leads to a page of the web console. Give its address in prometheus.yml:
#   global: {external_labels: {rdq_console: "https://rdq.example.com"}}
#
# Runners and exporters report the same rdq_queue_… and rdq_lanes_… gauges, which come from the database.
# The rules take their maximum. The counters belong to each runner, so the rules add them up.
groups:
  - name: rdq
    rules:
      - alert: RdqNoMetrics
        expr: absent(rdq_database_scrape_success)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape any rdq runner or exporter.
          action: Start one, or repair the scrape. Until then, no other rdq alert can fire.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#metrics-are-missing
          console_url: '{{ $externalLabels.rdq_console }}/runners'

      # A worker that is started once a minute is rarely seen, but lets no task wait for two.
      - alert: RdqQueueWithoutRunner
        expr: >-
          max by (queue) (rdq_queue_due) > 0
          and on (queue) max by (queue) (rdq_queue_demand) > 0
          and on (queue) max by (queue) (rdq_queue_runners) == 0
          and on (queue) max by (queue) (rdq_queue_oldest_due_age_seconds) > 120
          unless on (queue) max by (queue) (rdq_queue_sent_back)
          unless on (queue) max by (queue) (rdq_queue_paused) == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: 'Queue {{ $labels.queue }}: {{ $value }} tasks are due, but no runner works on this queue.'
          action: Start a runner with --queue {{ $labels.queue }}. To list all runners, select * from rdq.runners.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#nobody-works-on-a-queue
          console_url: '{{ $externalLabels.rdq_console }}/runners'

      # Behind a task that snoozes in a strict lane, the age counts only from the end of the snooze.
      - alert: RdqTasksWait
        expr: >-
          max by (queue) (rdq_queue_oldest_due_age_seconds) > 300
          unless on (queue) max by (queue) (rdq_queue_paused) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Queue {{ $labels.queue }}: the oldest due task has been waiting for {{ $value | humanizeDuration }}.'
          action: Run rdq-runner doctor, which says whether attempts hang. If none does, start more runners or raise --concurrency. If the queue has lanes, first look for blocked ones in rdq.lanes. If it is a source, check its intake and broker instead.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#tasks-wait-too-long
          console_url: '{{ $externalLabels.rdq_console }}/queues/{{ $labels.queue | urlquery }}'

      - alert: RdqAttemptsHang
        expr: max by (queue) (rdq_queue_hung) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Queue {{ $labels.queue }}: {{ $value }} attempts have run far longer than their handlers usually need.'
          action: rdq-runner doctor names the handler, a task and its runner. Restart that runner, and set the queue's handler_timeout. For a handler in SQL, the doctor names the session to cancel.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#attempts-hang
          console_url: '{{ $externalLabels.rdq_console }}/queues/{{ $labels.queue | urlquery }}?status=IN_FLIGHT'

      - alert: RdqPausedWithWork
        expr: >-
          max by (queue) (rdq_queue_due) > 0
          and on (queue) max by (queue) (rdq_queue_paused) == 1
        for: 1h
        labels: {severity: info}
        annotations:
          summary: 'Queue {{ $labels.queue }} is paused, and {{ $value }} tasks are due.'
          action: To see why it is paused, select * from rdq.doctor(). To resume it, call rdq.resume_queue.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#something-is-still-paused
          console_url: '{{ $externalLabels.rdq_console }}/queues/{{ $labels.queue | urlquery }}'

      - alert: RdqBreakerOpen
        expr: max by (queue) (rdq_lanes_open_breakers) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Queue {{ $labels.queue }}: {{ $value }} lanes are stopped by their breakers or by Retry-After.'
          action: To see which, run rdq-runner lane list. Check the services that they use. The lanes continue by themselves when these are back.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#attempts-fail
          console_url: '{{ $externalLabels.rdq_console }}/lanes?queue={{ $labels.queue | urlquery }}'

      - alert: RdqDeadLetterStopsLane
        expr: max by (queue) (rdq_lanes_dead_heads) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Queue {{ $labels.queue }}: {{ $value }} strict lanes are stopped by a dead letter.'
          action: To see which, select * from rdq.lanes. If the task is in rdq.recovering_tasks, rdq keeps trying it until its recover_until. Otherwise fix the cause and redrive the lane with rdq.start_run, or go on without the task with rdq.skip.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#there-are-dead-letters
          console_url: '{{ $externalLabels.rdq_console }}/lanes?queue={{ $labels.queue | urlquery }}'

      - alert: RdqLanePaused
        expr: max by (queue) (rdq_lanes_paused) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: 'Queue {{ $labels.queue }}: {{ $value }} lanes are paused.'
          action: To see which and why, select * from rdq.lanes. To resume one, call rdq.resume_lane.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#something-is-still-paused
          console_url: '{{ $externalLabels.rdq_console }}/lanes?queue={{ $labels.queue | urlquery }}'

      # Compared with the lowest value of the last 15 minutes, so that a redrive does not hide new dead
      # letters. The counters cannot be used, because they miss tasks that died outside of a runner.
      # A cancel is no failure, so neither this rule nor RdqDeadLettersForgotten counts cancelled tasks.
      - alert: RdqDeadLettersGrow
        expr: max by (queue) (rdq_queue_failed - min_over_time(rdq_queue_failed[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: 'Queue {{ $labels.queue }}: {{ $value }} new dead letters in the last 15 minutes.'
          action: To see the causes, select * from rdq.causes where queue = '{{ $labels.queue }}'. With the setting recover, rdq keeps trying those in rdq.recovering_tasks until their recover_until. Fix the others, then redrive them with rdq.start_run.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#there-are-dead-letters
          console_url: '{{ $externalLabels.rdq_console }}/causes?queue={{ $labels.queue | urlquery }}'

      - alert: RdqRedriveHalted
        expr: max(rdq_redrives{state="HALTED"}) > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} bulk redrives have halted, because too many of their tasks died again.'
          action: To see why, select s.* from rdq.runs r, rdq.run_status(r.run_id) s where r.state = 'HALTED'. Fix the cause, then call rdq.resume_run or rdq.cancel_run.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#a-redrive-has-halted
          console_url: '{{ $externalLabels.rdq_console }}/runs'

      - alert: RdqDeadLettersForgotten
        expr: max by (queue) (rdq_queue_oldest_failed_age_seconds) > 604800
        labels: {severity: info}
        annotations:
          summary: 'Queue {{ $labels.queue }}: the oldest dead letter is {{ $value | humanizeDuration }} old.'
          action: Redrive or purge old dead letters, or set keep_dead so that rdq deletes them.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#there-are-dead-letters
          console_url: '{{ $externalLabels.rdq_console }}/causes?queue={{ $labels.queue | urlquery }}'

      # A snooze is RELEASED, and must stay out of both sums: polls would hide tasks that all fail in the end.
      - alert: RdqAttemptsFail
        expr: >-
          sum by (queue, handler) (rate(rdq_attempts_total{outcome="FAILED"}[15m]))
          / sum by (queue, handler) (rate(rdq_attempts_total{outcome=~"SUCCEEDED|FAILED"}[15m]))
          > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Handler {{ $labels.handler }} in queue {{ $labels.queue }}: {{ $value | humanizePercentage }} of the attempts fail, not counting snoozes.'
          action: Check the services that the handler uses. With the setting recover, rdq keeps trying, and rdq.recoveries() says until when. Otherwise pause the queue, so that its tasks do not use up their attempts.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#attempts-fail
          console_url: '{{ $externalLabels.rdq_console }}/queues/{{ $labels.queue | urlquery }}'

      # A cancel takes the lease of a running task too, but nothing runs twice then.
      - alert: RdqHeartbeatsLost
        expr: >-
          sum by (queue, handler) (increase(rdq_heartbeats_lost_total[15m])) > 0
          unless on (queue, handler) sum by (queue, handler) (increase(rdq_heartbeats_lost_total[15m]))
          <= sum by (queue, handler) (increase(rdq_leases_revoked_total[15m]))
        labels: {severity: warning}
        annotations:
          summary: 'Handler {{ $labels.handler }} in queue {{ $labels.queue }}: leases were lost while the handler was running.'
          action: Some tasks may have run twice. Look for outages of the database, and for handlers that hold Python's global interpreter lock.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#leases-were-lost
          console_url: '{{ $externalLabels.rdq_console }}/runners'

      - alert: RdqLeasesExpired
        expr: max by (queue) (rdq_queue_expired) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Queue {{ $labels.queue }}: {{ $value }} leases have expired, and no worker reclaims them.'
          action: No worker claims from this queue any more. Start a runner or, for a source, an intake; or select * from rdq.tick().
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#nobody-works-on-a-queue
          console_url: '{{ $externalLabels.rdq_console }}/queues/{{ $labels.queue | urlquery }}'

      - alert: RdqReportsPending
        expr: max by (instance) (rdq_reports_pending) > 100
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Runner {{ $labels.instance }} cannot store {{ $value }} outcomes in the database.'
          action: The log of the runner says why. Do not kill the runner, because these tasks would run again.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#a-runner-cannot-use-the-database
          console_url: '{{ $externalLabels.rdq_console }}/runners'

      - alert: RdqDatabaseAway
        expr: min by (instance) (rdq_database_available) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'Runner {{ $labels.instance }} has lost its connection to the database.'
          action: Its /readyz says whether the configuration is wrong. If not, check the database and the network. The runner reconnects by itself.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#a-runner-cannot-use-the-database
          console_url: '{{ $externalLabels.rdq_console }}/runners'

      - alert: RdqDatabaseScrapeFails
        expr: max by (instance) (rdq_database_scrape_success) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot read the state of the queues, so alerts about queues may not fire.'
          action: Grant its role the capability viewer, or find out why the database takes more than two seconds to answer.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#metrics-are-missing
          console_url: '{{ $externalLabels.rdq_console }}/doctor'

      - alert: RdqSourceDown
        expr: max by (queue) (rdq_source_up) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'No intake can take the dead letters of {{ $labels.queue }} from their broker.'
          action: The log of the intake says why, and so does rdq-runner intake --check. The letters wait at the broker.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#a-source-is-down-or-lags
          console_url: '{{ $externalLabels.rdq_console }}/doctor'

      - alert: RdqSourceLags
        expr: max by (queue) (rdq_source_lag) > 1000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} dead letters of {{ $labels.queue }} wait at their broker.'
          action: Check that the database keeps up. A first start on a large backlog ends by itself.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#a-source-is-down-or-lags
          console_url: '{{ $externalLabels.rdq_console }}/queues/{{ $labels.queue | urlquery }}'

      - alert: RdqSourceWithoutIntake
        expr: max by (queue) (rdq_queue_intake_alive) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'No intake of {{ $labels.queue }} is working, so no dead letter is taken in or sent back.'
          action: Start rdq-runner intake with the file that has this source. If one runs, its log says why it cannot work.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#a-source-is-down-or-lags
          console_url: '{{ $externalLabels.rdq_console }}/queues/{{ $labels.queue | urlquery }}'

      - alert: RdqSentLettersWait
        expr: >-
          max by (queue) (rdq_queue_oldest_sent_age_seconds)
          > on (queue) 2 * max by (queue) (rdq_queue_window_seconds) + 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Queue {{ $labels.queue }}: a letter was sent back {{ $value | humanizeDuration }} ago, and still has no outcome.'
          action: Check that its consumer runs and keeps up. rdq-runner doctor says who is missing.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#sent-letters-have-no-outcome
          console_url: '{{ $externalLabels.rdq_console }}/queues/{{ $labels.queue | urlquery }}'

      - alert: RdqUpkeepFails
        expr: sum by (instance) (increase(rdq_upkeep_failures_total[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Runner {{ $labels.instance }}: some periodic work fails, such as deadlines, runs or retention.'
          action: The log of the runner says which part fails, and why. Look for "upkeep fails".
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#upkeep-fails
          console_url: '{{ $externalLabels.rdq_console }}/doctor'

      - alert: RdqLogLinesLost
        expr: sum by (instance) (increase(rdq_log_lines_left_out_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: 'Runner {{ $labels.instance }} has lost log lines.'
          action: Check the process that reads the runner's standard error, and the free disk space. The runner itself keeps working.
          runbook_url: https://docs.example.com/rdq/operate/runbook.html#log-lines-are-lost
          console_url: '{{ $externalLabels.rdq_console }}/runners'
