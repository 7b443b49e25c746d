flows:
  - name: large-orders
    source: {type: rocketmq, config: {topic: orders}}
    steps:
      - filter: {expr: "$.data.status = 'paid' AND $.data.total > 100"}
    targets:
      - {name: out, type: rocketmq, config: {topic: large-orders}}
    tests:
      - in:
          - data: {status: paid, total: 120}
          - data: {status: paid, total: 5}
          - data: {status: open, total: 300}
        out:
          - data: {status: paid, total: 120}
