# promtool test rules ferromq.test.yml
rule_files: [ferromq.rules.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'up{job="ferromq-broker", instance="broker-0"}'
        values: '1 0 0 0 0'
    alert_rule_test:
      - eval_time: 2m
        alertname: FerroMQDown
      - eval_time: 4m
        alertname: FerroMQDown
        exp_alerts:
          - exp_labels: {severity: page, instance: broker-0, job: ferromq-broker}
            exp_annotations:
              summary: "broker-0 is not responding"
              description: "The process has exited or cannot be reached. Check its log and /livez."
  - interval: 1m
    input_series:
      - series: 'rocketmq_consumer_lag_messages{consumer_group="gone", topic="t", is_system="false"}'
        values: '7x20'
      - series: 'rocketmq_consumer_lag_messages{consumer_group="here", topic="t", is_system="false"}'
        values: '7x20'
      - series: 'rocketmq_consumer_connections{consumer_group="here", language="java"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 15m
        alertname: FerroMQConsumerGone
        exp_alerts:
          - exp_labels: {severity: ticket, consumer_group: gone}
            exp_annotations:
              summary: "Group gone has unconsumed messages and no connected consumer"
              description: "Start its consumers, or delete the group if it is no longer used."
  - interval: 1m
    input_series:
      - series: 'ferromq_consumer_abandoned_in_milliseconds{consumer_group="g", topic="t"}'
        values: '600000-60000x10 0x5'
    alert_rule_test:
      - eval_time: 1m
        alertname: FerroMQReaderIdle
        exp_alerts:
          - exp_labels: {severity: ticket, consumer_group: g, topic: t}
            exp_annotations:
              summary: "g is idle, and will lose its unread messages in t"
              description: "Start or resume the reader, or delete it if it is no longer needed. `ferromq doctor` shows the remaining time."
      - eval_time: 12m
        alertname: FerroMQReaderIdle
  - interval: 1m
    input_series:
      - series: 'ferromq_discarded_transactions{node_id="a"}'
        values: '0 2x5 0x5'
    alert_rule_test:
      - eval_time: 2m
        alertname: FerroMQTransactionsDiscarded
        exp_alerts:
          - exp_labels: {severity: ticket, node_id: a}
            exp_annotations:
              summary: "a has discarded transactions without an outcome"
              description: "Repair the checker of their producers, and run `ferromq message transaction check`. `ferromq doctor` names the topics."
      - eval_time: 10m
        alertname: FerroMQTransactionsDiscarded
  - interval: 1m
    input_series:
      - series: 'ferromq_consumer_deleted_unread_messages_total{consumer_group="g", topic="t"}'
        values: '_x5 80x60 90x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: FerroMQUnreadMessagesDeleted
        exp_alerts:
          - exp_labels: {severity: page, consumer_group: g, topic: t}
            exp_annotations:
              summary: "Messages of t were deleted before g consumed them"
              description: "Consume faster, or raise the retention and add disk space. Delete the group if it is no longer used."
      - eval_time: 50m
        alertname: FerroMQUnreadMessagesDeleted
      - eval_time: 70m
        alertname: FerroMQUnreadMessagesDeleted
        exp_alerts:
          - exp_labels: {severity: page, consumer_group: g, topic: t}
            exp_annotations:
              summary: "Messages of t were deleted before g consumed them"
              description: "Consume faster, or raise the retention and add disk space. Delete the group if it is no longer used."
  - interval: 1m
    input_series:
      - series: 'rocketmq_send_to_dlq_messages_total{consumer_group="g", topic="%DLQ%g"}'
        values: '0x10 1x10'
    alert_rule_test:
      - eval_time: 9m
        alertname: FerroMQDeadLetters
      - eval_time: 13m
        alertname: FerroMQDeadLetters
        exp_alerts:
          - exp_labels: {severity: ticket, consumer_group: g, topic: "%DLQ%g"}
            exp_annotations:
              summary: "g has new dead letters"
              description: "The messages are in %DLQ%g. Fix the cause, then resend them."
  - interval: 1m
    input_series:
      # A follower may have an outdated view.
      - series: 'ferromq_group_has_master{cluster="c", broker_set="a", peer_id="n0"}'
        values: '1 1 0x10'
      - series: 'ferromq_group_has_master{cluster="c", broker_set="a", peer_id="n1"}'
        values: '0 0 0x10'
      - series: 'ferromq_group_in_sync{cluster="c", broker_set="a"}'
        values: '3 2x20'
      - series: 'ferromq_group_replicas{cluster="c", broker_set="a"}'
        values: '3x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: FerroMQNoMaster
      - eval_time: 4m
        alertname: FerroMQNoMaster
        exp_alerts:
          - exp_labels: {severity: page, cluster: c, broker_set: a}
            exp_annotations:
              summary: "a has no master"
              description: "No live replica has all acknowledged messages. Restart a member of the in-sync set."
      - eval_time: 5m
        alertname: FerroMQReplicaMissing
      - eval_time: 15m
        alertname: FerroMQReplicaMissing
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, broker_set: a}
            exp_annotations:
              summary: "A replica of a is not in sync"
              description: "The replica is down or too slow. ferromq_replica_lag_bytes on the master shows its lag."
  - interval: 1m
    input_series:
      - series: 'ferromq_controller_stopped{group="g", peer_id="n1"}'
        values: '0 0 1x10'
      - series: 'ferromq_controllers_absent{group="g", peer_id="n0"}'
        values: '0 0 1x10'
    alert_rule_test:
      - eval_time: 1m
        alertname: FerroMQControllerStopped
      - eval_time: 3m
        alertname: FerroMQControllerStopped
        exp_alerts:
          - exp_labels: {severity: page, group: g, peer_id: n1}
            exp_annotations:
              summary: "Controller n1 has stopped"
              description: "The controller no longer takes part in elections. Check its log and its disk, then restart it."
      - eval_time: 4m
        alertname: FerroMQControllerAbsent
      - eval_time: 8m
        alertname: FerroMQControllerAbsent
        exp_alerts:
          - exp_labels: {severity: ticket, group: g}
            exp_annotations:
              summary: "A controller of g is not responding"
              description: "The leader's log names the controller. Do not stop another controller until that one is back."
  - interval: 1m
    input_series:
      - series: 'ferromq_flow_lag_seconds{flow="blocked"}'
        values: '600x20'
      - series: 'ferromq_flow_waiting_tasks{flow="blocked"}'
        values: '1x20'
      - series: 'ferromq_flow_lag_seconds{flow="slow"}'
        values: '600x20'
      - series: 'ferromq_flow_waiting_tasks{flow="slow"}'
        values: '0x20'
      - series: 'ferromq_flow_dead_total{flow="slow"}'
        values: '0x12 1x8'
      - series: 'ferromq_flow_source_log_at_risk{flow="slow"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: FerroMQFlowSourceLog
        exp_alerts:
          - exp_labels: {severity: ticket, flow: slow}
            exp_annotations:
              summary: "The database log that the flow slow needs is large or will soon be deleted"
              description: "Run ferromq flow show slow. Let the flow catch up, or delete it."
      - eval_time: 9m
        alertname: FerroMQFlowWaits
      - eval_time: 16m
        alertname: FerroMQFlowWaits
        exp_alerts:
          - exp_labels: {severity: ticket, flow: blocked}
            exp_annotations:
              summary: "The flow blocked cannot continue"
              description: "Run ferromq flow show blocked to see the reason. Fix the cause before retention deletes unread messages."
      - eval_time: 16m
        alertname: FerroMQFlowLags
        exp_alerts:
          - exp_labels: {severity: ticket, flow: slow}
            exp_annotations:
              summary: "The flow slow is more than five minutes behind"
              description: "If the lag does not shrink, add proxies or source queues."
      - eval_time: 16m
        alertname: FerroMQFlowDeadLetters
        exp_alerts:
          - exp_labels: {severity: ticket, flow: slow}
            exp_annotations:
              summary: "The flow slow has new dead letters"
              description: "Run ferromq dead list --flow slow, fix the cause, and redrive them."
  - interval: 1m
    input_series:
      - series: 'ferromq_mirror_stopped_topics{mirror="gap"}'
        values: '1x20'
      - series: 'ferromq_mirror_lag_seconds{mirror="gap"}'
        values: '600x20'
      - series: 'ferromq_mirror_failing_tasks{mirror="cut"}'
        values: '1x20'
      - series: 'ferromq_mirror_lag_seconds{mirror="cut"}'
        values: '600x20'
      - series: 'ferromq_mirror_lag_seconds{mirror="slow"}'
        values: '600x20'
      - series: 'ferromq_mirror_skipped_messages_total{mirror="slow"}'
        values: '0x12 1x8'
      - series: 'ferromq_mirror_queues{mirror="idle"}'
        values: '0x20'
      - series: 'ferromq_mirror_failing_tasks{mirror="idle"}'
        values: '0x20'
      - series: 'ferromq_mirror_paused{mirror="idle"}'
        values: '0x20'
      - series: 'ferromq_mirror_ended{mirror="idle"}'
        values: '0x20'
      - series: 'ferromq_mirror_queues{mirror="promoted"}'
        values: '0x20'
      - series: 'ferromq_mirror_failing_tasks{mirror="promoted"}'
        values: '0x20'
      - series: 'ferromq_mirror_paused{mirror="promoted"}'
        values: '0x20'
      - series: 'ferromq_mirror_ended{mirror="promoted"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 16m
        alertname: FerroMQMirrorStopped
        exp_alerts:
          - exp_labels: {severity: page, mirror: gap}
            exp_annotations:
              summary: "The mirror gap has stopped a topic"
              description: "Run ferromq mirror show gap to see the reason. The topic is not copied until you act."
      - eval_time: 16m
        alertname: FerroMQMirrorFails
        exp_alerts:
          - exp_labels: {severity: ticket, mirror: cut}
            exp_annotations:
              summary: "The mirror cut cannot reach its source or its target"
              description: "Run ferromq mirror check cut. Fix the cause before the source deletes messages that are not copied."
      - eval_time: 16m
        alertname: FerroMQMirrorLags
        exp_alerts:
          - exp_labels: {severity: ticket, mirror: slow}
            exp_annotations:
              summary: "The mirror slow is more than five minutes behind"
              description: "A failover would lose these messages. If the lag does not shrink, check the link and the bandwidth of the mirror slow."
      - eval_time: 16m
        alertname: FerroMQMirrorCopiesNothing
        exp_alerts:
          - exp_labels: {severity: ticket, mirror: idle}
            exp_annotations:
              summary: "The mirror idle copies no queue"
              description: "Run ferromq mirror check idle, and make sure that a proxy runs with enableMirrors=true."
      - eval_time: 16m
        alertname: FerroMQMirrorSkippedMessages
        exp_alerts:
          - exp_labels: {severity: ticket, mirror: slow}
            exp_annotations:
              summary: "The mirror slow has skipped messages"
              description: "These messages will never reach the target. Run ferromq mirror show slow to see their topics."
