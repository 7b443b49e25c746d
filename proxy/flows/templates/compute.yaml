flows:
  - name: order-totals
    source: {type: rocketmq, config: {topic: orders}}
    steps:
      - filter: {expr: "$.data.qty > 0 AND $.data.status IN ('paid', 'shipped')"}
      - map:
          id: $.data.orderId
          # Decimal arithmetic is exact, and a string that holds a number counts as that number.
          total: ${{ round($.data.price * $.data.qty - coalesce($.data.discount, 0), 2) }}
          size: ${{ CASE WHEN $.data.qty >= 10 THEN 'bulk' ELSE 'retail' END }}
          domain: ${{ lower(split_part($.data.email, '@', 2)) }}
          day: ${{ format_time($.data.at, '%Y-%m-%d', 'Asia/Shanghai') }}
    targets:
      - {name: out, type: rocketmq, config: {topic: order-totals}}
    tests:
      - in:
          - data: {orderId: 7, status: paid, price: "0.10", qty: 3, email: Mei@Example.com, at: "2026-01-31T20:00:00Z"}
          - data: {orderId: 8, status: open, price: 5, qty: 1}
        out:
          - data: {id: 7, total: 0.3, size: retail, domain: example.com, day: "2026-02-01"}
      - name: a price that is not a number is a dead letter
        in:
          - data: {orderId: 9, status: paid, price: free, qty: 1}
        out: []
        dead: [{step: 2, reason: is not a number}]
