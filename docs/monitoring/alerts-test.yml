# Checks that each alert fires under its condition, and not earlier. `cargo xtask test page` runs this.
rule_files: [alerts.yml, relay-alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'up{job="eigenshift",instance="a"}'
        values: 1 0x5
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftNodeDown
      - eval_time: 4m
        alertname: EigenShiftNodeDown
        exp_alerts:
          - exp_labels: {job: "eigenshift", instance: "a"}
            exp_annotations:
              summary: "The node at a is unreachable"
              description: "Check its log, and restart it. The other operators continue its tasks."
  - interval: 1m
    input_series:
      - series: 'eigenshift_avs_problems{avs="x",instance="a"}'
        values: 0 1x5
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftNotReady
      - eval_time: 5m
        alertname: EigenShiftNotReady
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "x is not ready on a"
              description: "The node lists the health issues at /readyz."
  - interval: 1m
    input_series:
      - series: 'eigenshift_reverted_timestamp_seconds{avs="x",instance="a"}'
        values: 0 60x1500
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftDataReverted
      - eval_time: 2m
        alertname: EigenShiftDataReverted
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "x was started on an old copy of its data on a"
              description: "The node recovers automatically, but signs no earlier questions. Find out why it was restored, and make sure that no second copy runs. `eigenshift status` shows whether it needs help."
      - eval_time: 1442m
        alertname: EigenShiftDataReverted
  - interval: 1m
    input_series:
      - series: 'eigenshift_plugin_unapproved{avs="x",instance="a"}'
        values: 0 1x5
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftPluginWaits
      - eval_time: 1m
        alertname: EigenShiftPluginWaits
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "A plugin version of x awaits approval on a"
              description: "`eigenshift plugin list` shows what it asks for. Once the other operators run it, this node responds to no task until you approve it."
  - interval: 1m
    input_series:
      # A node that has just started exports each outcome as 0.
      - series: 'eigenshift_tasks_total{avs="x",outcome="expired",instance="a"}'
        values: _ 0 0 1 1 1
      - series: 'eigenshift_tasks_total{avs="x",outcome="failed",instance="a"}'
        values: _ 0 0 0 0 0
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftTasksWithoutAnswer
      - eval_time: 5m
        alertname: EigenShiftTasksWithoutAnswer
        exp_alerts:
          - exp_labels: {avs: "x"}
            exp_annotations:
              summary: "Tasks of x expired or failed"
              description: "`eigenshift status` shows for each operator why it has no response."
  - interval: 1m
    input_series:
      - series: 'eigenshift_own_responses_total{avs="x",instance="a",result="missed"}'
        values: 0+19x30
      - series: 'eigenshift_own_responses_total{avs="x",instance="a",result="in-certificate"}'
        values: 0+1x30
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftSignatureMissed
      - eval_time: 20m
        alertname: EigenShiftSignatureMissed
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "The signature of a is missing from over 90 % of the results of x"
              description: "This operator may lose rewards. If `eigenshift status` says that it was outvoted, its responses differ: suspect the endpoint in `rpc`. Otherwise it abstains or responds late: check its log, and the speed of its plugin, endpoint and network."
  - interval: 1m
    input_series:
      # a loses one step, b one other task, and c a quarter of its tasks.
      - series: 'eigenshift_outvoted_total{avs="x",instance="a",kind="step"}'
        values: 0x9 1x20
      - series: 'eigenshift_own_responses_total{avs="x",instance="a",result="missed"}'
        values: 0+20x30
      - series: 'eigenshift_outvoted_total{avs="x",instance="b",kind="task"}'
        values: 0x9 1x20
      - series: 'eigenshift_own_responses_total{avs="x",instance="b",result="missed"}'
        values: 0+20x30
      - series: 'eigenshift_outvoted_total{avs="x",instance="c",kind="task"}'
        values: 0+5x30
      - series: 'eigenshift_own_responses_total{avs="x",instance="c",result="missed"}'
        values: 0+20x30
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftOutvoted
      - eval_time: 20m
        alertname: EigenShiftOutvoted
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "Responses of a differ from the results of x"
              description: "`eigenshift status` names a task and the suspect endpoints. For a step of shared state, compare their logs with another provider's, and replace an endpoint that omits or alters events. For other tasks, also check the plugin's configuration and services."
          - exp_labels: {avs: "x", instance: "c"}
            exp_annotations:
              summary: "Responses of c differ from the results of x"
              description: "`eigenshift status` names a task and the suspect endpoints. For a step of shared state, compare their logs with another provider's, and replace an endpoint that omits or alters events. For other tasks, also check the plugin's configuration and services."
  - interval: 1m
    input_series:
      # The member has been down since this node started.
      - series: 'eigenshift_member_silent_seconds{avs="x",node="3",instance="a"}'
        values: 0 60 120 180
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftMemberSilent
      - eval_time: 3m
        alertname: EigenShiftMemberSilent
        exp_alerts:
          - exp_labels: {avs: "x", node: "3", instance: "a"}
            exp_annotations:
              summary: "Node 3 of x does not reply to a"
              description: "Contact its operator, or check the network between the two nodes."
  - interval: 1m
    input_series:
      # x is 21 hours late at first. y has no schedule.
      - series: 'eigenshift_operator_table_age_seconds{avs="x",instance="a"}'
        values: 680400+60x12
      - series: 'eigenshift_operator_table_cadence_seconds{avs="x",instance="a"}'
        values: 604800x12
      - series: 'eigenshift_operator_table_age_seconds{avs="y",instance="a"}'
        values: 680400+60x12
    alert_rule_test:
      - eval_time: 10m
        alertname: EigenShiftTablesStopped
      - eval_time: 11m
        alertname: EigenShiftTablesStopped
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "The scheduled operator table of x is overdue"
              description: "Answers stop when the newest table goes stale. `eigenshift doctor` says whether EigenLayer has signed a newer one. If so, run `eigenshift operator update-table`. Otherwise tell the AVS's team, which must ask Eigen Labs."
  - interval: 1m
    input_series:
      # x has 60 hours left at first.
      - series: 'eigenshift_stake_expiry_timestamp_seconds{avs="x",instance="a"}'
        values: 216000x12
    alert_rule_test:
      - eval_time: 10m
        alertname: EigenShiftStakeExpires
      - eval_time: 11m
        alertname: EigenShiftStakeExpires
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "The stake registry of x expires within 60 hours, or has expired"
              description: "No question can be asked after the expiry. Run `eigenshift registry refresh`. `eigenshift doctor` says why this node has not renewed the registry."
  - interval: 1m
    input_series:
      - series: 'eigenshift_stake_sufficient{avs="x",instance="a"}'
        values: 1 0x11
    alert_rule_test:
      - eval_time: 10m
        alertname: EigenShiftStakeTooLow
      - eval_time: 11m
        alertname: EigenShiftStakeTooLow
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "Less than the minimum stake counts in x"
              description: "No question can be asked. After a launch, wait for the warm-up. Otherwise tell the AVS's team: operators must register, or allocate more stake."
  - interval: 1m
    input_series:
      - series: 'eigenshift_stake_refund_balance_percent{avs="x",instance="a"}'
        values: 100 99x11
    alert_rule_test:
      - eval_time: 10m
        alertname: EigenShiftStakeRefundsLow
      - eval_time: 11m
        alertname: EigenShiftStakeRefundsLow
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "The stake registry of x has less than its daily cap left for refunds"
              description: "Ask the AVS's team to send ether to the registry, or to its announcer or follower. `eigenshift doctor` shows the address and the chain. Without refunds, nodes refresh it only in the last two days before it expires, at their own cost."
  - interval: 1m
    input_series:
      - series: 'eigenshift_chain_head_age_seconds{avs="x",instance="a"}'
        values: 1 121 181 241
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftChainStale
      - eval_time: 3m
        alertname: EigenShiftChainStale
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "The chain of x has had no new block for two minutes"
              description: "Check the endpoint in `rpc`, and add a fallback endpoint."
  - interval: 1m
    input_series:
      - series: 'eigenshift_rpc_failures_total{avs="x",instance="a"}'
        values: 0+2x20
      - series: 'eigenshift_rpc_requests_total{avs="x",instance="a"}'
        values: 0+10x20
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftEndpointFails
      - eval_time: 15m
        alertname: EigenShiftEndpointFails
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "More than 10 % of the RPC requests of x fail"
              description: "Check the endpoint in `rpc`, and add a fallback endpoint."
  - interval: 1m
    input_series:
      - series: 'eigenshift_balance_ether{avs="x",instance="a"}'
        values: 1 0.01x10
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftLowBalance
      - eval_time: 8m
        alertname: EigenShiftLowBalance
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "The account that pays for transactions of x has less than 0.05 ether"
              description: "Send ether to the account that `eigenshift status` shows."
  - interval: 1m
    input_series:
      - series: 'eigenshift_transaction_losses_total{avs="x",instance="a",reason="short-refund"}'
        values: 0 0 1
    alert_rule_test:
      - eval_time: 1m
        alertname: EigenShiftSenderLosesMoney
      - eval_time: 2m
        alertname: EigenShiftSenderLosesMoney
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a", reason: "short-refund"}
            exp_annotations:
              summary: "Transactions of x cost more than comes back: short-refund"
              description: "`eigenshift status` shows how much, and `eigenshift doctor` checks the terms. The page Risks and earnings explains each reason."
  - interval: 1m
    input_series:
      - series: 'eigenshift_spent_today_ether{avs="x",instance="a"}'
        values: 0.5 0.81 0.9
      - series: 'eigenshift_spending_limit_ether{avs="x",instance="a"}'
        values: 1 1 1
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftSpendingLimit
      - eval_time: 2m
        alertname: EigenShiftSpendingLimit
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "The transactions of x have used 80 % of the daily spending limit"
              description: "Raise `max-spending-per-day`, or find out why they cost so much."
  - interval: 1m
    input_series:
      - series: 'eigenshift_disk_free_bytes{instance="a"}'
        values: 9e9 4e9x10
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftDiskFull
      - eval_time: 8m
        alertname: EigenShiftDiskFull
        exp_alerts:
          - exp_labels: {instance: "a"}
            exp_annotations:
              summary: "The disk of a has less than 5 GB left"
              description: "Free up disk space. The node stops when the disk is full."
  - interval: 1m
    input_series:
      - series: 'eigenshift_questions_oldest_age_seconds{avs="x",instance="a"}'
        values: 0+60x40
    alert_rule_test:
      - eval_time: 25m
        alertname: EigenShiftQuestionOld
      - eval_time: 35m
        alertname: EigenShiftQuestionOld
        exp_alerts:
          - exp_labels: {avs: "x"}
            exp_annotations:
              summary: "A question of x has been open for more than 30 minutes"
              description: "`eigenshift status` shows why. Usually operators are down, their accounts are out of funds, or the plugin reads old state and needs an archive endpoint. After the fix, `eigenshift task retry` skips the backoff."
  - interval: 1m
    input_series:
      - series: 'eigenshift_deep_reorgs_total{avs="x",instance="a",across="cursor"}'
        values: 0x5 1x5
    alert_rule_test:
      - eval_time: 4m
        alertname: EigenShiftDeepReorg
      - eval_time: 8m
        alertname: EigenShiftDeepReorg
        exp_alerts:
          - exp_labels: {avs: "x"}
            exp_annotations:
              summary: "A reorg has replaced blocks that x treated as final"
              description: "Questions in the new blocks get no task, up to the block that the log names. Their users must ask again. If only one node reports this, check its endpoint."
  - interval: 1m
    input_series:
      - series: 'eigenshift_questions_closed_total{avs="x",instance="a",reason="answered"}'
        values: 0+1x11
      - series: 'eigenshift_questions_closed_total{avs="x",instance="a",reason="gone"}'
        values: 0+1x11
      - series: 'eigenshift_questions_closed_total{avs="x",instance="a",reason="rejected"}'
        values: 0x5 1x5
      - series: 'eigenshift_questions_closed_total{avs="x",instance="a",reason="deadline"}'
        values: 0x5 1x5
      - series: 'eigenshift_questions_closed_total{avs="x",instance="a",reason="abandoned"}'
        values: 0x5 1x5
      - series: 'eigenshift_questions_closed_total{avs="x",instance="a",reason="overflow"}'
        values: 0x5 1x5
    alert_rule_test:
      - eval_time: 4m
        alertname: EigenShiftQuestionsGivenUp
      - eval_time: 8m
        alertname: EigenShiftQuestionsGivenUp
        exp_alerts:
          - exp_labels: {avs: "x", reason: "rejected"}
            exp_annotations:
              summary: "Questions of x were closed without an answer: rejected"
              description: "`eigenshift task questions` lists them; for `answer-lost` and `expired`, the log does. For `rejected`, check the plugin: a fixed version reopens them. Otherwise their users must ask again. For `deadline` and `overflow`, `eigenshift status` shows why attempts fail."
          - exp_labels: {avs: "x", reason: "deadline"}
            exp_annotations:
              summary: "Questions of x were closed without an answer: deadline"
              description: "`eigenshift task questions` lists them; for `answer-lost` and `expired`, the log does. For `rejected`, check the plugin: a fixed version reopens them. Otherwise their users must ask again. For `deadline` and `overflow`, `eigenshift status` shows why attempts fail."
          - exp_labels: {avs: "x", reason: "abandoned"}
            exp_annotations:
              summary: "Questions of x were closed without an answer: abandoned"
              description: "`eigenshift task questions` lists them; for `answer-lost` and `expired`, the log does. For `rejected`, check the plugin: a fixed version reopens them. Otherwise their users must ask again. For `deadline` and `overflow`, `eigenshift status` shows why attempts fail."
          - exp_labels: {avs: "x", reason: "overflow"}
            exp_annotations:
              summary: "Questions of x were closed without an answer: overflow"
              description: "`eigenshift task questions` lists them; for `answer-lost` and `expired`, the log does. For `rejected`, check the plugin: a fixed version reopens them. Otherwise their users must ask again. For `deadline` and `overflow`, `eigenshift status` shows why attempts fail."
  - interval: 1m
    input_series:
      - series: 'eigenshift_plugin_channel_up{avs="x",instance="a"}'
        values: 1 0x70
    alert_rule_test:
      - eval_time: 59m
        alertname: EigenShiftChannelFails
      - eval_time: 62m
        alertname: EigenShiftChannelFails
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "The release channel of x has been failing on a for an hour"
              description: "`eigenshift plugin list` shows why. The active plugin keeps running, but this node proposes no new release. For `source-unavailable`, check `channel`, `channel-credentials` and the network; for a code that begins with `release-`, contact the AVS's team."
  - interval: 1m
    input_series:
      - series: 'eigenshift_source_chain_waiting{avs="x",chain="10",instance="a"}'
        values: 0 1x10
    alert_rule_test:
      - eval_time: 4m
        alertname: EigenShiftSourceChainWaits
      - eval_time: 8m
        alertname: EigenShiftSourceChainWaits
        exp_alerts:
          - exp_labels: {avs: "x", chain: "10", instance: "a"}
            exp_annotations:
              summary: "Questions and reads of chain 10 wait in x on a"
              description: "`eigenshift status` shows why. Check the endpoint in `[[avs.chain]]`, and add a fallback endpoint. If the chain itself has halted, the questions continue when it does."
  - interval: 1m
    input_series:
      - series: 'eigenshift_questions_stuck{avs="x",cause="no-funds",party="this-operator",instance="a"}'
        values: 0x4 1x40
      - series: 'eigenshift_questions_stuck{avs="x",cause="panic",party="team",instance="a"}'
        values: 0x4 1x40
      - series: 'eigenshift_questions_stuck{avs="x",cause="operators-down",party="other-operators",instance="a"}'
        values: 0x4 1x40
      - series: 'eigenshift_questions_stuck{avs="x",cause="unknown",party="other-operators",instance="a"}'
        values: 0x45
    alert_rule_test:
      - eval_time: 9m
        alertname: EigenShiftQuestionsNeedYou
      - eval_time: 9m
        alertname: EigenShiftQuestionsStuck
      - eval_time: 12m
        alertname: EigenShiftQuestionsNeedYou
        exp_alerts:
          - exp_labels: {avs: "x", cause: "no-funds", party: "this-operator", instance: "a", severity: "page"}
            exp_annotations:
              summary: "Questions of x are stuck until you act on a: no-funds"
              description: "`eigenshift status` shows the error and the next step, and `eigenshift task explain` tells the story of one question."
      - eval_time: 12m
        alertname: EigenShiftQuestionsStuck
        exp_alerts:
          - exp_labels: {avs: "x", cause: "panic", party: "team", severity: "warning"}
            exp_annotations:
              summary: "Questions of x are stuck: panic. Who must act: team"
              description: "`eigenshift task questions` shows the error, the next step and the nodes concerned. Send that to those who must act."
          - exp_labels: {avs: "x", cause: "operators-down", party: "other-operators", severity: "warning"}
            exp_annotations:
              summary: "Questions of x are stuck: operators-down. Who must act: other-operators"
              description: "`eigenshift task questions` shows the error, the next step and the nodes concerned. Send that to those who must act."
  - interval: 1m
    input_series:
      - series: 'eigenshift_questions_intake_paused{avs="x",instance="a"}'
        values: 0x4 1x40
    alert_rule_test:
      - eval_time: 4m
        alertname: EigenShiftIntakePaused
      - eval_time: 7m
        alertname: EigenShiftIntakePaused
        exp_alerts:
          - exp_labels: {avs: "x"}
            exp_annotations:
              summary: "So many questions of x wait that new ones stay on chain"
              description: "`eigenshift task questions` shows why they fail. Fix that, or have most voters run `eigenshift task abandon --before BLOCK`."
  - interval: 1m
    input_series:
      - series: 'eigenshift_sweep_remaining_blocks{avs="x",instance="a"}'
        values: 0x4 1x40
    alert_rule_test:
      - eval_time: 34m
        alertname: EigenShiftSweepSlow
      - eval_time: 37m
        alertname: EigenShiftSweepSlow
        exp_alerts:
          - exp_labels: {avs: "x"}
            exp_annotations:
              summary: "The sweep of x has been running for 30 minutes"
              description: "`eigenshift status` shows its progress. If it stands still, look for paused intake, or for endpoints that lack old logs."
  - interval: 1m
    input_series:
      - series: 'eigenshift_triggers_given_up_total{avs="x",kind="slot",instance="a"}'
        values: 0x4 1x40
      - series: 'eigenshift_triggers_given_up_total{avs="x",kind="request",instance="a"}'
        values: 0x4 1x40
    alert_rule_test:
      - eval_time: 4m
        alertname: EigenShiftTriggersGivenUp
      - eval_time: 7m
        alertname: EigenShiftTriggersGivenUp
        exp_alerts:
          - exp_labels: {avs: "x", kind: "slot"}
            exp_annotations:
              summary: "A slot of x was given up without a result"
              description: "`eigenshift task questions` lists it, and `eigenshift status` shows why attempts fail. An application must send a new request."
          - exp_labels: {avs: "x", kind: "request"}
            exp_annotations:
              summary: "A request of x was given up without a result"
              description: "`eigenshift task questions` lists it, and `eigenshift status` shows why attempts fail. An application must send a new request."
  - interval: 1m
    input_series:
      - series: 'eigenshift_questions_logs_pruned{avs="x",instance="a"}'
        values: 0x4 1x40
    alert_rule_test:
      - eval_time: 9m
        alertname: EigenShiftLogsPruned
      - eval_time: 12m
        alertname: EigenShiftLogsPruned
        exp_alerts:
          - exp_labels: {avs: "x"}
            exp_annotations:
              summary: "Blocks with pruned logs may hold open questions of x"
              description: "Add an endpoint that serves old logs to `rpc` before their deadline. /readyz names the blocks and the time left."
  - interval: 1m
    input_series:
      - series: 'eigenshift_pruned_ranges_given_up_total{avs="x",instance="a"}'
        values: 0x4 1x40
    alert_rule_test:
      - eval_time: 4m
        alertname: EigenShiftQuestionsLost
      - eval_time: 7m
        alertname: EigenShiftQuestionsLost
        exp_alerts:
          - exp_labels: {avs: "x"}
            exp_annotations:
              summary: "Blocks of x were skipped because their logs are pruned"
              description: "The log names the blocks. Users with unanswered questions there must ask again. Add an endpoint that serves old logs to `rpc`."
  - interval: 1m
    input_series:
      - series: 'eigenshift_long_calls_queued{avs="x",instance="a"}'
        values: 0 5x35
      - series: 'eigenshift_long_calls_limit_seconds{avs="x",instance="a"}'
        values: 900x36
      - series: 'eigenshift_questions_oldest_age_seconds{avs="x",instance="a"}'
        values: 0+60x36
    alert_rule_test:
      - eval_time: 35m
        alertname: EigenShiftQuestionOld
      - eval_time: 29m
        alertname: EigenShiftLongCallsQueued
      - eval_time: 35m
        alertname: EigenShiftLongCallsQueued
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "Long calls of x have been queueing on a for 30 minutes"
              description: "Questions arrive faster than this node answers them. Check the service that the plugin calls, the CPU and memory of the node, and `max-concurrent-calls`."
  - interval: 1m
    input_series:
      - series: 'eigenshift_state_held{avs="x",instance="a"}'
        values: 1 0x15
      # A download that ends in time.
      - series: 'eigenshift_state_held{avs="x",instance="b"}'
        values: 1 0x5 1x10
    alert_rule_test:
      - eval_time: 10m
        alertname: EigenShiftStateMissing
      - eval_time: 11m
        alertname: EigenShiftStateMissing
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "a has been unable to get or store the shared map of x for 10 minutes"
              description: "This node abstains until it has the map. `eigenshift status` shows the error, and the members that have it. Check `rpc`, the disk and the connections to those members. If no member has the map, restore a backup."
  - interval: 1m
    input_series:
      - series: 'eigenshift_state_copies{avs="x",instance="a"}'
        values: 3 2x15
      - series: 'eigenshift_ledger_members{avs="x",instance="a"}'
        values: 4x16
      # Three copies are enough, and so is one on each member of a smaller cluster.
      - series: 'eigenshift_state_copies{avs="large",instance="a"}'
        values: 3x16
      - series: 'eigenshift_ledger_members{avs="large",instance="a"}'
        values: 7x16
      - series: 'eigenshift_state_copies{avs="small",instance="a"}'
        values: 2x16
      - series: 'eigenshift_ledger_members{avs="small",instance="a"}'
        values: 2x16
      - series: 'eigenshift_ledger_members{avs="stateless",instance="a"}'
        values: 4x16
    alert_rule_test:
      - eval_time: 10m
        alertname: EigenShiftStateFewCopies
      - eval_time: 11m
        alertname: EigenShiftStateFewCopies
        exp_alerts:
          - exp_labels: {avs: "x"}
            exp_annotations:
              summary: "Too few members have the shared map of x: 2"
              description: "`eigenshift status` names the members that have it. Back up the folder `state` in the AVS's directory, and contact the other operators. If the last copy is lost, the team must reset the state."
  - interval: 1m
    input_series:
      # x nears its size limit, and y the limit on keys.
      - series: 'eigenshift_state_bytes{avs="x",instance="a"}'
        values: 900 901
      - series: 'eigenshift_state_limit_bytes{avs="x",instance="a"}'
        values: 1000 1000
      - series: 'eigenshift_state_keys{avs="x",instance="a"}'
        values: 10 10
      - series: 'eigenshift_state_bytes{avs="y",instance="a"}'
        values: 16000000 16000064
      - series: 'eigenshift_state_limit_bytes{avs="y",instance="a"}'
        values: 32000000 32000000
      - series: 'eigenshift_state_keys{avs="y",instance="a"}'
        values: 225000 225001
    alert_rule_test:
      - eval_time: 0m
        alertname: EigenShiftStateNearlyFull
      - eval_time: 1m
        alertname: EigenShiftStateNearlyFull
        exp_alerts:
          - exp_labels: {avs: "x"}
            exp_annotations:
              summary: "The shared map of x is more than 90 % full"
              description: "Contact the AVS's team. Once the map is full, steps stop until the team raises `state.bytes` or removes entries. The limit of 250,000 keys cannot be raised."
          - exp_labels: {avs: "y"}
            exp_annotations:
              summary: "The shared map of y is more than 90 % full"
              description: "Contact the AVS's team. Once the map is full, steps stop until the team raises `state.bytes` or removes entries. The limit of 250,000 keys cannot be raised."
  - interval: 1m
    input_series:
      - series: 'eigenshift_tally_missed{avs="x",instance="a",contract="0x1",cause="filtered"}'
        values: 0 2x7
      # The next round finds the event.
      - series: 'eigenshift_tally_missed{avs="x",instance="b",contract="0x1",cause="no-event"}'
        values: 0 1x5 0x1
    alert_rule_test:
      - eval_time: 6m
        alertname: EigenShiftQuestionsMissed
      - eval_time: 8m
        alertname: EigenShiftQuestionsMissed
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a", contract: "0x1", cause: "filtered"}
            exp_annotations:
              summary: "a finds questions of x that nobody is answering: filtered"
              description: "`eigenshift status` and the log name their indexes, and the remedy. Act before their deadline. If the plugin ignores them on purpose, silence the cause `ignored`."
  - interval: 1m
    input_series:
      # b recovers after three minutes.
      - series: 'eigenshift_events_total{avs="x",instance="a",event="tally-failure",code="chain"}'
        values: 1+2x20
      - series: 'eigenshift_events_total{avs="x",instance="b",event="tally-failure",code="chain"}'
        values: 1 3 5 7x17
    alert_rule_test:
      - eval_time: 15m
        alertname: EigenShiftTallyFails
      - eval_time: 16m
        alertname: EigenShiftTallyFails
        exp_alerts:
          - exp_labels: {avs: "x", instance: "a"}
            exp_annotations:
              summary: "a has been unable to count the questions of x for 15 minutes"
              description: "Missed questions go unnoticed meanwhile. The log shows the error. Check the endpoints in `rpc`."
  - interval: 1m
    input_series:
      - series: 'eigenshift_early_evictions_total{avs="x",instance="a",reason="ledger-full"}'
        values: 0 0 1
    alert_rule_test:
      - eval_time: 1m
        alertname: EigenShiftEarlyEviction
      - eval_time: 2m
        alertname: EigenShiftEarlyEviction
        exp_alerts:
          - exp_labels: {avs: "x"}
            exp_annotations:
              summary: "Tasks of x were released before their answers were final"
              description: "The ledger is half full or short of operator sets, so a reorg could lose an answer. Check whether the chain finalizes blocks, and whether the endpoints in `rpc` report that."
  - interval: 1m
    input_series:
      - series: 'up{job="eigenshift-relay",instance="a"}'
        values: 1 0x10
    alert_rule_test:
      - eval_time: 4m
        alertname: EigenShiftRelayDown
      - eval_time: 7m
        alertname: EigenShiftRelayDown
        exp_alerts:
          - exp_labels: {job: "eigenshift-relay", instance: "a"}
            exp_annotations:
              summary: "The relay at a is unreachable"
              description: "Check its log, and restart it. It continues at its cursors."
  - interval: 1m
    input_series:
      - series: 'eigenshift_relay_consecutive_failures{destination="shop"}'
        values: 0 1x20
    alert_rule_test:
      - eval_time: 10m
        alertname: EigenShiftRelayStuck
      - eval_time: 17m
        alertname: EigenShiftRelayStuck
        exp_alerts:
          - exp_labels: {destination: "shop"}
            exp_annotations:
              summary: "Answers do not reach shop"
              description: "`eigenshift relay status` shows why. If it shows no failure, check that both chains finalize blocks."
  - interval: 1m
    input_series:
      - series: 'eigenshift_relay_waiting_seconds{destination="shop"}'
        values: 0+60x90
    alert_rule_test:
      - eval_time: 70m
        alertname: EigenShiftRelayStuck
      - eval_time: 80m
        alertname: EigenShiftRelayStuck
        exp_alerts:
          - exp_labels: {destination: "shop"}
            exp_annotations:
              summary: "Answers do not reach shop"
              description: "`eigenshift relay status` shows why. If it shows no failure, check that both chains finalize blocks."
  - interval: 1m
    input_series:
      - series: 'eigenshift_relay_next_block{destination="shop"}'
        values: 1 2x90
    alert_rule_test:
      - eval_time: 70m
        alertname: EigenShiftRelayStuck
      - eval_time: 80m
        alertname: EigenShiftRelayStuck
        exp_alerts:
          - exp_labels: {destination: "shop"}
            exp_annotations:
              summary: "Answers do not reach shop"
              description: "`eigenshift relay status` shows why. If it shows no failure, check that both chains finalize blocks."
  - interval: 1m
    input_series:
      - series: 'eigenshift_relay_refused_total{destination="shop"}'
        values: 0 0 0 1x5
    alert_rule_test:
      - eval_time: 2m
        alertname: EigenShiftRelayGaveUp
      - eval_time: 4m
        alertname: EigenShiftRelayGaveUp
        exp_alerts:
          - exp_labels: {destination: "shop"}
            exp_annotations:
              summary: "An answer will never reach shop"
              description: "`eigenshift relay status` shows which one, and why."
