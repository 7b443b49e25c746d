flows:
  - name: order-changes
    source:
      # `mysql` works in the same way. The connection has the type `basic`.
      type: postgres
      connection: shop-db
      config: {url: "postgres://db.example.com/shop", tables: [public.orders]}
    steps:
      - filter: {expr: "$.data.op IN ('r', 'c', 'u')"}
      - map: {id: $.data.after.id, status: $.data.after.status}
    targets:
      - {name: out, type: rocketmq, config: {topic: order-changes}}
    tests:
      - in:
          - data: {op: u, before: null, after: {id: 7, status: paid}}
          - data: {op: d, before: {id: 7}, after: null}
        out: [{data: {id: 7, status: paid}}]
