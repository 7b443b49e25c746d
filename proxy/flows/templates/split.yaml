flows:
  - name: order-lines
    source: {type: rocketmq, config: {topic: orders}}
    steps:
      - split:
          path: $.data.items
          with: {order: $.data.orderId} # These fields are added to each element.
    targets:
      - {name: out, type: rocketmq, config: {topic: order-lines}}
    tests:
      - in:
          - data: {orderId: 7, items: [{sku: A1, qty: 2}, {sku: B2, qty: 1}]}
        out:
          - data: {order: 7, sku: A1, qty: 2}
          - data: {order: 7, sku: B2, qty: 1}
