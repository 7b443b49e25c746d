flows:
  - name: orders-with-customers
    source: {type: rocketmq, config: {topic: orders}}
    steps:
      # `customers` is a compacted topic whose message keys are customer ids.
      - lookup: {topic: customers, key: $.data.customerId, into: $.data.customer, onMissing: keep}
    targets:
      - {name: out, type: rocketmq, config: {topic: orders-with-customers}}
    tests:
      - lookup:
          customers: {c1: {name: Mei, tier: gold}}
        in: [{data: {customerId: c1}}, {data: {customerId: c2}}]
        out:
          - data: {customerId: c1, customer: {name: Mei, tier: gold}}
          - data: {customerId: c2}
