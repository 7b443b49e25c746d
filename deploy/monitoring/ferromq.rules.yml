# Alert rules for Prometheus. A test checks that a server exports every metric used here.
groups:
  - name: ferromq
    rules:
      - alert: FerroMQDown
        expr: up{job=~"ferromq.*"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          description: "The process has exited or cannot be reached. Check its log and /livez."
      - alert: FerroMQDiskFull
        expr: ferromq_disk_full == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.node_id }} rejects messages because its disk is full"
          description: "Enlarge the disk, add a broker group, or enable tiered storage."
      - alert: FerroMQDiskFillsUp
        expr: predict_linear(ferromq_disk_available_bytes[6h], 24 * 3600) < 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "The disk of {{ $labels.node_id }} will be full within a day"
          description: "When the disk fills up, the broker deletes messages of topics without their own retention early, and then refuses sends."
      - alert: FerroMQRetentionExceedsDisk
        expr: ferromq_promised_size_bytes > 0.6 * ferromq_promised_limit_bytes
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "Topics with their own retention fill the disk of {{ $labels.node_id }}"
          description: "The broker will refuse sends. `ferromq doctor` names the largest topics; shorten their retention, or enlarge the disk."
      - alert: FerroMQAppendFailures
        expr: rate(ferromq_append_failures_total[5m]) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.node_id }} cannot store messages"
          description: "Appends to the commit log fail. The label reason and the broker's log give the cause."
      - alert: FerroMQFlushesSlow
        expr: histogram_quantile(0.99, sum by (le, node_id) (rate(ferromq_flush_time_microseconds_bucket[5m]))) > 500000
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Flushes of {{ $labels.node_id }} take more than half a second"
          description: "Every send waits for a flush on a broker without replicas, and with flushDiskType=SYNC_FLUSH."
      - alert: FerroMQConsumerLags
        expr: max by (cluster, consumer_group, topic) (rocketmq_consumer_lag_latency_milliseconds{is_system="false"}) > 600000
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.consumer_group }} is more than 10 minutes behind in {{ $labels.topic }}"
          description: "Compare the topic's incoming rate with the group's outgoing rate on the dashboards."
      - alert: FerroMQConsumerGone
        expr: sum by (consumer_group) (rocketmq_consumer_lag_messages{is_system="false"}) > 0 unless on (consumer_group) rocketmq_consumer_connections
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Group {{ $labels.consumer_group }} has unconsumed messages and no connected consumer"
          description: "Start its consumers, or delete the group if it is no longer used."
      - alert: FerroMQReaderIdle
        expr: ferromq_consumer_abandoned_in_milliseconds > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.consumer_group }} is idle, and will lose its unread messages in {{ $labels.topic }}"
          description: "Start or resume the reader, or delete it if it is no longer needed. `ferromq doctor` shows the remaining time."
      - alert: FerroMQUnreadMessagesDeleted
        # The series appears with the first loss, which increase() alone would miss.
        expr: >-
          increase(ferromq_consumer_deleted_unread_messages_total[30m]) > 0
          or (ferromq_consumer_deleted_unread_messages_total unless ferromq_consumer_deleted_unread_messages_total offset 30m)
        labels: {severity: page}
        annotations:
          summary: "Messages of {{ $labels.topic }} were deleted before {{ $labels.consumer_group }} consumed them"
          description: "Consume faster, or raise the retention and add disk space. Delete the group if it is no longer used."
      - alert: FerroMQDeadLetters
        expr: increase(rocketmq_send_to_dlq_messages_total[10m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.consumer_group }} has new dead letters"
          description: "The messages are in {{ $labels.topic }}. Fix the cause, then resend them."
      - alert: FerroMQTransactionsDiscarded
        expr: ferromq_discarded_transactions > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.node_id }} has discarded transactions without an outcome"
          description: "Repair the checker of their producers, and run `ferromq message transaction check`. `ferromq doctor` names the topics."
      - alert: FerroMQSeriesLeftOut
        expr: ferromq_metrics_series_left_out{metric=""} > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} drops series that exceed the series limit"
          description: "ferromq_metrics_series_left_out names the affected metrics."
      - alert: FerroMQNoMaster
        expr: max by (cluster, broker_set) (ferromq_group_has_master) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.broker_set }} has no master"
          description: "No live replica has all acknowledged messages. Restart a member of the in-sync set."
      - alert: FerroMQControllerStopped
        expr: ferromq_controller_stopped == 1
        labels: {severity: page}
        annotations:
          summary: "Controller {{ $labels.peer_id }} has stopped"
          description: "The controller no longer takes part in elections. Check its log and its disk, then restart it."
      - alert: FerroMQControllerAbsent
        expr: max by (group) (ferromq_controllers_absent) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "A controller of {{ $labels.group }} is not responding"
          description: "The leader's log names the controller. Do not stop another controller until that one is back."
      - alert: FerroMQReplicaMissing
        expr: min by (cluster, broker_set) (ferromq_group_in_sync) < max by (cluster, broker_set) (ferromq_group_replicas)
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "A replica of {{ $labels.broker_set }} is not in sync"
          description: "The replica is down or too slow. ferromq_replica_lag_bytes on the master shows its lag."
      - alert: FerroMQDataDamaged
        expr: ferromq_damage > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.node_id }} has damaged data that no replica has repaired"
          description: "Consumers stop at a damaged message. ferromq doctor names it, and the command that skips it."
      - alert: FerroMQObjectStoreFails
        expr: ferromq_tiered_store_failing == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.node_id }} cannot write to or read from the object store"
          description: "The broker's log gives the cause. Until it is fixed, the local disk fills up or consumers of old messages stall."
      - alert: FerroMQTimersLate
        expr: rocketmq_timer_dequeue_latency_milliseconds > 10000
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.node_id }} delivers delayed messages late"
          description: "rocketmq_timer_dequeue_lag shows the number of overdue messages."
      - alert: FerroMQEventsDead
        expr: increase(ferromq_events_dead_total[10m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.target }} of rule {{ $labels.rule }} has new dead letters"
          description: "The events are in the dead letters of bus {{ $labels.bus }}. Fix the cause, then resend them."
      - alert: FerroMQFlowWaits
        expr: sum by (cluster, flow) (ferromq_flow_waiting_tasks) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The flow {{ $labels.flow }} cannot continue"
          description: "Run ferromq flow show {{ $labels.flow }} to see the reason. Fix the cause before retention deletes unread messages."
      - alert: FerroMQFlowLags
        expr: max by (cluster, flow) (ferromq_flow_lag_seconds unless ferromq_flow_waiting_tasks > 0) > 300
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "The flow {{ $labels.flow }} is more than five minutes behind"
          description: "If the lag does not shrink, add proxies or source queues."
      - alert: FerroMQFlowDeadLetters
        expr: sum by (cluster, flow) (increase(ferromq_flow_dead_total[10m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "The flow {{ $labels.flow }} has new dead letters"
          description: "Run ferromq dead list --flow {{ $labels.flow }}, fix the cause, and redrive them."
      - alert: FerroMQFlowSourceLog
        expr: max by (cluster, flow) (ferromq_flow_source_log_at_risk) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The database log that the flow {{ $labels.flow }} needs is large or will soon be deleted"
          description: "Run ferromq flow show {{ $labels.flow }}. Let the flow catch up, or delete it."
      - alert: FerroMQMirrorStopped
        expr: sum by (cluster, mirror) (ferromq_mirror_stopped_topics) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "The mirror {{ $labels.mirror }} has stopped a topic"
          description: "Run ferromq mirror show {{ $labels.mirror }} to see the reason. The topic is not copied until you act."
      - alert: FerroMQMirrorFails
        expr: sum by (cluster, mirror) (ferromq_mirror_failing_tasks) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The mirror {{ $labels.mirror }} cannot reach its source or its target"
          description: "Run ferromq mirror check {{ $labels.mirror }}. Fix the cause before the source deletes messages that are not copied."
      - alert: FerroMQMirrorLags
        expr: max by (cluster, mirror) (ferromq_mirror_lag_seconds) > 300 unless on (cluster, mirror) (ferromq_mirror_failing_tasks > 0 or ferromq_mirror_stopped_topics > 0 or ferromq_mirror_ended > 0)
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "The mirror {{ $labels.mirror }} is more than five minutes behind"
          description: "A failover would lose these messages. If the lag does not shrink, check the link and the bandwidth of the mirror {{ $labels.mirror }}."
      - alert: FerroMQMirrorCopiesNothing
        expr: sum by (cluster, mirror) (ferromq_mirror_queues + ferromq_mirror_failing_tasks + ferromq_mirror_paused + ferromq_mirror_ended) == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "The mirror {{ $labels.mirror }} copies no queue"
          description: "Run ferromq mirror check {{ $labels.mirror }}, and make sure that a proxy runs with enableMirrors=true."
      - alert: FerroMQMirrorSkippedMessages
        expr: sum by (cluster, mirror) (increase(ferromq_mirror_skipped_messages_total[10m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "The mirror {{ $labels.mirror }} has skipped messages"
          description: "These messages will never reach the target. Run ferromq mirror show {{ $labels.mirror }} to see their topics."
