flows:
  - name: order-summaries
    source: {type: rocketmq, config: {topic: orders}}
    steps:
      - map:
          id: $.data.orderId
          customer: "${{ $.data.customer.firstName }} ${{ $.data.customer.lastName }}"
          skus: "$.data.items[*].sku"
          note: $.data.note # A field that the message lacks is omitted.
          channel: web
    targets:
      - {name: out, type: rocketmq, config: {topic: order-summaries, keys: $.data.id}}
    tests:
      - in:
          - data:
              orderId: 1790000000000000001
              customer: {firstName: Mei, lastName: Lin}
              items: [{sku: A1, qty: 2}, {sku: B2, qty: 1}]
        out:
          - data: {id: 1790000000000000001, customer: Mei Lin, skus: [A1, B2], channel: web}
