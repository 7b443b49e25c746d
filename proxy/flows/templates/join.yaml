flows:
  - name: unpaid-orders
    source: {type: rocketmq, config: {topic: [orders, payments]}}
    time: {path: $.data.at, lateness: 5s}
    steps:
      - join:
          left: {when: {pattern: {source: [/topics/orders]}}, key: $.data.id}
          right: {when: {pattern: {source: [/topics/payments]}}, key: $.data.orderId}
          # Without `within`, the right side is a table.
          within: 15m
          into: $.data.payment
    targets:
      - {name: paid, when: {pattern: {data: {payment: {orderId: [{exists: true}]}}}}, type: rocketmq, config: {topic: paid-orders}}
      - {name: unpaid, when: otherwise, type: rocketmq, config: {topic: unpaid-orders}}
    tests:
      - in:
          - {source: /topics/orders, data: {id: 1, at: "2026-01-31T08:00:00Z"}}
          - {source: /topics/orders, data: {id: 2, at: "2026-01-31T08:01:00Z"}}
          - {source: /topics/payments, data: {orderId: 1, at: "2026-01-31T08:05:00Z"}}
        out:
          paid: [{data: {id: 1, at: "2026-01-31T08:00:00Z", payment: {orderId: 1, at: "2026-01-31T08:05:00Z"}}}]
          unpaid: [{data: {id: 2, at: "2026-01-31T08:01:00Z"}}]
