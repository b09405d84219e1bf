# Prometheus alerting rules. The description of each alert gives the remedy.
groups:
  - name: eigenshift
    rules:
      - alert: EigenShiftNodeDown
        expr: up{job="eigenshift"} == 0
        for: 1m
        annotations:
          summary: "The node at {{ $labels.instance }} is unreachable"
          description: Check its log, and restart it. The other operators continue its tasks.
      - alert: EigenShiftNotReady
        expr: eigenshift_avs_problems > 0
        for: 2m
        annotations:
          summary: "{{ $labels.avs }} is not ready on {{ $labels.instance }}"
          description: The node lists the health issues at /readyz.
      - alert: EigenShiftDataReverted
        expr: eigenshift_reverted_timestamp_seconds > 0 and time() - eigenshift_reverted_timestamp_seconds < 86400
        annotations:
          summary: "{{ $labels.avs }} was started on an old copy of its data on {{ $labels.instance }}"
          description: "The node recovers automatically, but signs no earlier questions. Find out why it was restored, and make sure that no second copy runs. `eigenshift status` shows whether it needs help."
      - alert: EigenShiftPluginWaits
        expr: eigenshift_plugin_unapproved > 0
        annotations:
          summary: "A plugin version of {{ $labels.avs }} awaits approval on {{ $labels.instance }}"
          description: "`eigenshift plugin list` shows what it asks for. Once the other operators run it, this node responds to no task until you approve it."
      - alert: EigenShiftChannelFails
        expr: eigenshift_plugin_channel_up == 0
        for: 1h
        annotations:
          summary: "The release channel of {{ $labels.avs }} has been failing on {{ $labels.instance }} for an hour"
          description: "`eigenshift plugin list` shows why. The active plugin keeps running, but this node proposes no new release. For `source-unavailable`, check `channel`, `channel-credentials` and the network; for a code that begins with `release-`, contact the AVS's team."
      - alert: EigenShiftTasksWithoutAnswer
        expr: sum by (avs) (increase(eigenshift_tasks_total{outcome=~"expired|failed"}[15m])) > 0
        annotations:
          summary: "Tasks of {{ $labels.avs }} expired or failed"
          description: "`eigenshift status` shows for each operator why it has no response."
      - alert: EigenShiftQuestionOld
        expr: |
          max by (avs) (eigenshift_questions_oldest_age_seconds) > 1800
            unless max by (avs) (eigenshift_questions_oldest_age_seconds) <= 1800 + 2 * max by (avs) (eigenshift_long_calls_limit_seconds)
        for: 1m
        annotations:
          summary: "A question of {{ $labels.avs }} has been open for more than 30 minutes"
          description: "`eigenshift status` shows why. Usually operators are down, their accounts are out of funds, or the plugin reads old state and needs an archive endpoint. After the fix, `eigenshift task retry` skips the backoff."
      - alert: EigenShiftLongCallsQueued
        expr: eigenshift_long_calls_queued > 0
        for: 30m
        annotations:
          summary: "Long calls of {{ $labels.avs }} have been queueing on {{ $labels.instance }} for 30 minutes"
          description: "Questions arrive faster than this node answers them. Check the service that the plugin calls, the CPU and memory of the node, and `max-concurrent-calls`."
      - alert: EigenShiftQuestionsGivenUp
        expr: sum by (avs, reason) (increase(eigenshift_questions_closed_total{reason=~"rejected|deadline|abandoned|overflow|answer-lost|expired"}[15m])) > 0
        annotations:
          summary: "Questions of {{ $labels.avs }} were closed without an answer: {{ $labels.reason }}"
          description: "`eigenshift task questions` lists them; for `answer-lost` and `expired`, the log does. For `rejected`, check the plugin: a fixed version reopens them. Otherwise their users must ask again. For `deadline` and `overflow`, `eigenshift status` shows why attempts fail."
      - alert: EigenShiftQuestionsNeedYou
        expr: eigenshift_questions_stuck{party="this-operator"} > 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Questions of {{ $labels.avs }} are stuck until you act on {{ $labels.instance }}: {{ $labels.cause }}"
          description: "`eigenshift status` shows the error and the next step, and `eigenshift task explain` tells the story of one question."
      - alert: EigenShiftQuestionsStuck
        expr: max by (avs, cause, party) (eigenshift_questions_stuck{party!="this-operator"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Questions of {{ $labels.avs }} are stuck: {{ $labels.cause }}. Who must act: {{ $labels.party }}"
          description: "`eigenshift task questions` shows the error, the next step and the nodes concerned. Send that to those who must act."
      - alert: EigenShiftQuestionsMissed
        expr: eigenshift_tally_missed > 0
        # Longer than one round of the tally: a reorg or an endpoint's late logs can hide the newest question from it.
        for: 7m
        annotations:
          summary: "{{ $labels.instance }} finds questions of {{ $labels.avs }} that nobody is answering: {{ $labels.cause }}"
          description: "`eigenshift status` and the log name their indexes, and the remedy. Act before their deadline. If the plugin ignores them on purpose, silence the cause `ignored`."
      - alert: EigenShiftTallyFails
        expr: sum by (avs, instance) (increase(eigenshift_events_total{event="tally-failure"}[5m])) > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} has been unable to count the questions of {{ $labels.avs }} for 15 minutes"
          description: "Missed questions go unnoticed meanwhile. The log shows the error. Check the endpoints in `rpc`."
      - alert: EigenShiftEarlyEviction
        expr: sum by (avs) (increase(eigenshift_early_evictions_total[15m])) > 0
        annotations:
          summary: "Tasks of {{ $labels.avs }} were released before their answers were final"
          description: "The ledger is half full or short of operator sets, so a reorg could lose an answer. Check whether the chain finalizes blocks, and whether the endpoints in `rpc` report that."
      - alert: EigenShiftIntakePaused
        expr: max by (avs) (max_over_time(eigenshift_questions_intake_paused[2m])) > 0
        annotations:
          summary: "So many questions of {{ $labels.avs }} wait that new ones stay on chain"
          description: "`eigenshift task questions` shows why they fail. Fix that, or have most voters run `eigenshift task abandon --before BLOCK`."
      - alert: EigenShiftSweepSlow
        expr: min by (avs) (eigenshift_sweep_remaining_blocks) > 0
        for: 30m
        annotations:
          summary: "The sweep of {{ $labels.avs }} has been running for 30 minutes"
          description: "`eigenshift status` shows its progress. If it stands still, look for paused intake, or for endpoints that lack old logs."
      - alert: EigenShiftTriggersGivenUp
        expr: sum by (avs, kind) (increase(eigenshift_triggers_given_up_total[15m])) > 0
        annotations:
          summary: "A {{ $labels.kind }} of {{ $labels.avs }} was given up without a result"
          description: "`eigenshift task questions` lists it, and `eigenshift status` shows why attempts fail. An application must send a new request."
      - alert: EigenShiftLogsPruned
        expr: max by (avs) (eigenshift_questions_logs_pruned) > 0
        for: 5m
        annotations:
          summary: "Blocks with pruned logs may hold open questions of {{ $labels.avs }}"
          description: "Add an endpoint that serves old logs to `rpc` before their deadline. /readyz names the blocks and the time left."
      - alert: EigenShiftQuestionsLost
        expr: sum by (avs) (increase(eigenshift_pruned_ranges_given_up_total[15m])) > 0
        annotations:
          summary: "Blocks of {{ $labels.avs }} were skipped because their logs are pruned"
          description: "The log names the blocks. Users with unanswered questions there must ask again. Add an endpoint that serves old logs to `rpc`."
      - alert: EigenShiftDeepReorg
        expr: sum by (avs) (increase(eigenshift_deep_reorgs_total[15m])) > 0
        annotations:
          summary: "A reorg has replaced blocks that {{ $labels.avs }} treated as final"
          description: "Questions in the new blocks get no task, up to the block that the log names. Their users must ask again. If only one node reports this, check its endpoint."
      - alert: EigenShiftSignatureMissed
        expr: |
          sum by (avs, instance) (increase(eigenshift_own_responses_total{result="missed"}[1h]))
            > 0.9 * sum by (avs, instance) (increase(eigenshift_own_responses_total[1h]))
        for: 10m
        annotations:
          summary: "The signature of {{ $labels.instance }} is missing from over 90 % of the results of {{ $labels.avs }}"
          description: "This operator may lose rewards. If `eigenshift status` says that it was outvoted, its responses differ: suspect the endpoint in `rpc`. Otherwise it abstains or responds late: check its log, and the speed of its plugin, endpoint and network."
      - alert: EigenShiftOutvoted
        # Steps are deterministic. Responses to other tasks may differ by chance.
        expr: |
          sum by (avs, instance) (increase(eigenshift_outvoted_total{kind="step"}[1h])) > 0
            or sum by (avs, instance) (increase(eigenshift_outvoted_total[1h]))
              > 0.1 * sum by (avs, instance) (increase(eigenshift_own_responses_total[1h]))
        annotations:
          summary: "Responses of {{ $labels.instance }} differ from the results of {{ $labels.avs }}"
          description: "`eigenshift status` names a task and the suspect endpoints. For a step of shared state, compare their logs with another provider's, and replace an endpoint that omits or alters events. For other tasks, also check the plugin's configuration and services."
      - alert: EigenShiftMemberSilent
        expr: eigenshift_member_silent_seconds > 60
        for: 1m
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.avs }} does not reply to {{ $labels.instance }}"
          description: Contact its operator, or check the network between the two nodes.
      - alert: EigenShiftChainStale
        expr: eigenshift_chain_head_age_seconds > 120
        for: 1m
        annotations:
          summary: "The chain of {{ $labels.avs }} has had no new block for two minutes"
          description: Check the endpoint in `rpc`, and add a fallback endpoint.
      - alert: EigenShiftTablesStopped
        expr: eigenshift_operator_table_age_seconds > 1.125 * eigenshift_operator_table_cadence_seconds
        for: 10m
        annotations:
          summary: "The scheduled operator table of {{ $labels.avs }} is overdue"
          description: "Answers stop when the newest table goes stale. `eigenshift doctor` says whether EigenLayer has signed a newer one. If so, run `eigenshift operator update-table`. Otherwise tell the AVS's team, which must ask Eigen Labs."
      - alert: EigenShiftStakeExpires
        expr: eigenshift_stake_expiry_timestamp_seconds - time() < 60 * 3600
        for: 10m
        annotations:
          summary: "The stake registry of {{ $labels.avs }} expires within 60 hours, or has expired"
          description: "No question can be asked after the expiry. Run `eigenshift registry refresh`. `eigenshift doctor` says why this node has not renewed the registry."
      - alert: EigenShiftStakeTooLow
        expr: eigenshift_stake_sufficient == 0
        for: 10m
        annotations:
          summary: "Less than the minimum stake counts in {{ $labels.avs }}"
          description: "No question can be asked. After a launch, wait for the warm-up. Otherwise tell the AVS's team: operators must register, or allocate more stake."
      - alert: EigenShiftStakeRefundsLow
        expr: eigenshift_stake_refund_balance_percent < 100
        for: 10m
        annotations:
          summary: "The stake registry of {{ $labels.avs }} has less than its daily cap left for refunds"
          description: "Ask the AVS's team to send ether to the registry, or to its announcer or follower. `eigenshift doctor` shows the address and the chain. Without refunds, nodes refresh it only in the last two days before it expires, at their own cost."
      - alert: EigenShiftSourceChainWaits
        expr: eigenshift_source_chain_waiting == 1
        for: 5m
        annotations:
          summary: "Questions and reads of chain {{ $labels.chain }} wait in {{ $labels.avs }} on {{ $labels.instance }}"
          description: "`eigenshift status` shows why. Check the endpoint in `[[avs.chain]]`, and add a fallback endpoint. If the chain itself has halted, the questions continue when it does."
      - alert: EigenShiftStateMissing
        expr: eigenshift_state_held == 0 or eigenshift_state_failing == 1
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} has been unable to get or store the shared map of {{ $labels.avs }} for 10 minutes"
          description: "This node abstains until it has the map. `eigenshift status` shows the error, and the members that have it. Check `rpc`, the disk and the connections to those members. If no member has the map, restore a backup."
      - alert: EigenShiftStateFewCopies
        expr: max by (avs) (eigenshift_state_copies) < clamp_max(max by (avs) (eigenshift_ledger_members), 3)
        for: 10m
        annotations:
          summary: "Too few members have the shared map of {{ $labels.avs }}: {{ $value }}"
          description: "`eigenshift status` names the members that have it. Back up the folder `state` in the AVS's directory, and contact the other operators. If the last copy is lost, the team must reset the state."
      - alert: EigenShiftStateNearlyFull
        expr: |
          max by (avs) (eigenshift_state_bytes / eigenshift_state_limit_bytes) > 0.9
            or max by (avs) (eigenshift_state_keys) > 0.9 * 250000
        annotations:
          summary: "The shared map of {{ $labels.avs }} is more than 90 % full"
          description: "Contact the AVS's team. Once the map is full, steps stop until the team raises `state.bytes` or removes entries. The limit of 250,000 keys cannot be raised."
      - alert: EigenShiftEndpointFails
        expr: rate(eigenshift_rpc_failures_total[5m]) > 0.1 * rate(eigenshift_rpc_requests_total[5m])
        for: 5m
        annotations:
          summary: "More than 10 % of the RPC requests of {{ $labels.avs }} fail"
          description: Check the endpoint in `rpc`, and add a fallback endpoint.
      - alert: EigenShiftLowBalance
        expr: eigenshift_balance_ether < 0.05
        for: 5m
        annotations:
          summary: "The account that pays for transactions of {{ $labels.avs }} has less than 0.05 ether"
          description: Send ether to the account that `eigenshift status` shows.
      - alert: EigenShiftSenderLosesMoney
        expr: increase(eigenshift_transaction_losses_total[1h]) > 0
        annotations:
          summary: "Transactions of {{ $labels.avs }} cost more than comes back: {{ $labels.reason }}"
          description: "`eigenshift status` shows how much, and `eigenshift doctor` checks the terms. The page Risks and earnings explains each reason."
      - alert: EigenShiftSpendingLimit
        expr: eigenshift_spent_today_ether > 0.8 * eigenshift_spending_limit_ether
        annotations:
          summary: "The transactions of {{ $labels.avs }} have used 80 % of the daily spending limit"
          description: Raise `max-spending-per-day`, or find out why they cost so much.
      - alert: EigenShiftDiskFull
        expr: eigenshift_disk_free_bytes < 5e9
        for: 5m
        annotations:
          summary: "The disk of {{ $labels.instance }} has less than 5 GB left"
          description: Free up disk space. The node stops when the disk is full.
