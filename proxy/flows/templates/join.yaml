flows:
  - name: unpaid-orders
    source: {type: rocketmq, config: {topic: [orders, payments]}}
    time: {path: $.data.at, lateness: 5s}
    steps:
      - join:
          left: {topic: orders, key: $.data.id}
          right: {topic: payments, key: $.data.orderId}
          # Without `within`, the right side is a table.
          within: 15m
          into: $.data.payment
    targets:
      - {name: paid, when: {expr: "$.data.payment IS NOT NULL"}, type: rocketmq, config: {topic: paid-orders}}
      - {name: unpaid, when: otherwise, type: rocketmq, config: {topic: unpaid-orders}}
    tests:
      - in:
          - {topic: orders, data: {id: 1, at: "2026-01-31T08:00:00Z"}}
          - {topic: orders, data: {id: 2, at: "2026-01-31T08:01:00Z"}}
          - {topic: payments, data: {orderId: 1, at: "2026-01-31T08:05:00Z"}}
        out:
          paid: [{data: {id: 1, at: "2026-01-31T08:00:00Z", payment: {orderId: 1, at: "2026-01-31T08:05:00Z"}}}]
          unpaid: [{data: {id: 2, at: "2026-01-31T08:01:00Z"}}]
