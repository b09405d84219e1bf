# Prometheus alerting rules for `eigenshift relay`. The description of each alert gives the remedy.
groups:
  - name: eigenshift-relay
    rules:
      - alert: EigenShiftRelayDown
        expr: up{job="eigenshift-relay"} == 0
        for: 5m
        annotations:
          summary: "The relay at {{ $labels.instance }} is unreachable"
          description: Check its log, and restart it. It continues at its cursors.
      - alert: EigenShiftRelayStuck
        expr: eigenshift_relay_consecutive_failures > 0 or eigenshift_relay_waiting_seconds > 3600 or changes(eigenshift_relay_next_block[1h]) == 0
        for: 15m
        annotations:
          summary: "Answers do not reach {{ $labels.destination }}"
          description: "`eigenshift relay status` shows why. If it shows no failure, check that both chains finalize blocks."
      - alert: EigenShiftRelayGaveUp
        expr: increase(eigenshift_relay_refused_total[1h]) > 0
        annotations:
          summary: "An answer will never reach {{ $labels.destination }}"
          description: "`eigenshift relay status` shows which one, and why."
