flows:
  - name: unique-payments
    source: {type: rocketmq, config: {topic: payments}}
    steps:
      - dedupe: {key: $.data.paymentId, ttl: 1d}
    targets:
      - {name: out, type: rocketmq, config: {topic: unique-payments}}
    tests:
      - in:
          - data: {paymentId: p1, attempt: 1}
          - data: {paymentId: p1, attempt: 2}
          - data: {paymentId: p2, attempt: 1}
        out:
          - data: {paymentId: p1, attempt: 1}
          - data: {paymentId: p2, attempt: 1}
