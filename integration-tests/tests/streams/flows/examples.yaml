buses:
  - {name: logistics}
  - {name: placed}
  - {name: payments}
flows:
  - name: paid-orders
    source: {type: rocketmq, config: {topic: orders, tags: paid, start: earliest}}
    steps:
      - filter: {pattern: {data: {total: [{numeric: [">", 100]}]}}}
      - edits: [{op: mask, path: $.data.card, keep: 4}]
      - map: {id: $.data.orderId, card: $.data.card, total: $.data.total}
    targets:
      - {name: clean, type: rocketmq, config: {topic: orders-clean, keys: $.data.id}}
    tests:
      - in: [{data: {orderId: 7, card: "4111111111111111", total: 120}}, {data: {total: 5}}]
        out: [{data: {id: 7, card: "************1111", total: 120}}]

  - name: order-lines
    source: {type: rocketmq, config: {topic: orders}}
    steps:
      - js: |
          export default ({data}) => data.items.map(item => ({data: {order: data.orderId, ...item}}));
    targets: [{name: lines, type: rocketmq, config: {topic: "lines-${$.data.sku}"}}]

  - name: cpu
    source: {type: rocketmq, config: {topic: metrics}}
    time: {path: $.data.ts, lateness: 5s}
    steps:
      - window: {key: $.data.host, size: 5m, every: 1m, fields: {cpu: {avg: $.data.cpu}, samples: count}}
    targets: [{name: out, type: rocketmq, config: {topic: cpu-5m}}]

  - name: journeys
    source: {type: rocketmq, config: {topic: scans}}
    time: {path: $.data.at, lateness: 1m}
    steps:
      - window:
          key: $.data.parcel
          until: {pattern: {data: {status: [delivered]}}}
          gap: 7d
          fields: {route: {collect: $.data.node}, status: {last: $.data.status}}
    targets: [{name: out, type: bus, config: {bus: logistics}}]

  - name: best-sellers
    source: {type: rocketmq, config: {topic: sales}}
    time: {path: $.data.at, lateness: 0s}
    steps:
      - window:
          size: 1h
          columns: {sku: $.data.sku, qty: $.data.qty}
          select: SELECT sku, sum(qty) AS sold FROM events GROUP BY sku ORDER BY sold DESC LIMIT 10
    targets: [{name: out, type: rocketmq, config: {topic: top-ten}}]

  - name: unpaid
    source: {type: bus, config: {bus: [placed, payments]}}
    time: {path: $.data.at, lateness: 10m}
    steps:
      - state:
          key: $.data.orderId
          order: time
          ttl: 1d
          js: |
            export function onEvent(event, key) {
              if (event.type === "order.created") { key.state = event.data; key.setTimer("due", "30m"); }
              else key.clear();
            }
            export function onTimer(name, key) { return {type: "order.unpaid", data: key.state}; }
    targets: [{name: out, type: bus, config: {bus: default}}]
