flows:
  - name: sales-per-minute
    source: {type: rocketmq, config: {topic: sales}}
    # Without `time`, windows use the time at which the broker stored each message.
    time: {path: $.data.at, lateness: 5s}
    steps:
      - window:
          key: $.data.shop
          size: 1m
          fields: {sales: count, revenue: {sum: $.data.total}}
      - map: {shop: $.data.key, sales: $.data.sales, revenue: $.data.revenue}
    targets:
      - {name: out, type: rocketmq, config: {topic: sales-per-minute}}
    tests:
      - in:
          - data: {shop: north, total: 0.1, at: "2026-01-31T08:15:10Z"}
          - data: {shop: north, total: 0.2, at: "2026-01-31T08:15:50Z"}
          - data: {shop: north, total: 5, at: "2026-01-31T08:16:20Z"}
        out:
          - data: {shop: north, sales: 2, revenue: 0.3}
          - data: {shop: north, sales: 1, revenue: 5}
