flows:
  - name: customer-totals
    source: {type: rocketmq, config: {topic: orders, start: earliest}}
    steps:
      # A window without `size`, `gap` and `count` never ends, and has a result after each event.
      - window:
          key: $.data.customer
          fields: {orders: count, spent: {sum: $.data.total}}
      - map: {orders: $.data.orders, spent: $.data.spent}
    targets:
      # If this topic is compacted, `ferromq message value customer-totals ada` shows the current total.
      - {name: out, type: rocketmq, config: {topic: customer-totals}}
    tests:
      - in:
          - data: {customer: ada, total: 0.1}
          - data: {customer: ada, total: 0.2}
        out:
          - {subject: ada, data: {orders: 1, spent: 0.1}}
          - {subject: ada, data: {orders: 2, spent: 0.3}}
