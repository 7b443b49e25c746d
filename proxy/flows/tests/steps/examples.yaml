# One flow for each common job. Each has tests, which must pass.
connections:
  - {name: qingdao, auth: {type: rocketmq, accessKey: route, secretKey: secret}}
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
    targets: [{name: lines, type: rocketmq, config: {topic: lines}}]
    tests:
      - in: [{data: {orderId: 1790000000000000001, items: [{sku: a}, {sku: 茶}]}}]
        out: [{data: {order: 1790000000000000001, sku: a}}, {data: {order: 1790000000000000001, sku: 茶}}]

  - name: cpu
    source: {type: rocketmq, config: {topic: metrics}}
    time: {path: $.data.ts, lateness: 5s}
    steps:
      - window: {key: $.data.host, size: 5m, every: 1m, fields: {cpu: {avg: $.data.cpu}, samples: count}}
    targets: [{name: out, type: rocketmq, config: {topic: cpu-5m}}]
    tests:
      - in:
          - data: {host: a, cpu: 10, ts: "2026-01-31T08:15:30Z"}
          - data: {host: a, cpu: 21, ts: "2026-01-31T08:16:30Z"}
        out:
          - data: {key: a, start: "2026-01-31T08:11:00Z", end: "2026-01-31T08:16:00Z", closedBy: size, cpu: 10, samples: 1}
          - data: {key: a, start: "2026-01-31T08:12:00Z", end: "2026-01-31T08:17:00Z", closedBy: size, cpu: 15.5, samples: 2}
          - {}
          - {}
          - {}
          - data: {key: a, start: "2026-01-31T08:16:00Z", end: "2026-01-31T08:21:00Z", closedBy: size, cpu: 21, samples: 1}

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
    tests:
      - in:
          - data: {parcel: 1790000000000000001, node: 杭州, status: sent, at: "2026-01-31T08:00:00Z"}
          - data: {parcel: 1790000000000000001, node: 北京, status: delivered, at: "2026-02-01T08:00:30Z"}
          - data: {parcel: 1790000000000000001, node: 天津, status: sorted, at: "2026-02-01T08:00:00Z"}
        out:
          - data:
              key: 1790000000000000001
              start: "2026-01-31T08:00:00Z"
              end: "2026-02-01T08:00:30Z"
              closedBy: until
              route: [杭州, 天津, 北京]
              status: delivered

  - name: best-sellers
    source: {type: rocketmq, config: {topic: sales}}
    steps:
      - window:
          size: 1h
          columns: {sku: $.data.sku, qty: $.data.qty}
          select: SELECT sku, sum(qty) AS sold FROM events GROUP BY sku ORDER BY sold DESC LIMIT 10
    targets: [{name: out, type: rocketmq, config: {topic: top-ten}}]
    tests:
      - in: [{data: {sku: a, qty: 2}}, {data: {sku: 茶, qty: 3}}, {data: {sku: a, qty: 2}}]
        out:
          - data: {key: null, start: "2026-01-01T00:00:00Z", end: "2026-01-01T01:00:00Z", closedBy: size, sku: a, sold: 4}
          - data: {key: null, start: "2026-01-01T00:00:00Z", end: "2026-01-01T01:00:00Z", closedBy: size, sku: 茶, sold: 3}

  - name: unpaid
    source: {type: rocketmq, config: {topic: [orders, payments]}}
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
    tests:
      - in:
          - {type: order.created, time: "2026-01-31T08:00:00Z", data: {orderId: 1790000000000000001}}
          - type: order.created
            time: "2026-01-31T08:01:00Z"
            data: {orderId: 1790000000000000002, total: 12345678901234567890.123, note: null, 名字: 张三}
          - {type: order.paid, time: "2026-01-31T08:10:00Z", data: {orderId: 1790000000000000001}}
        out:
          - type: order.unpaid
            data: {orderId: 1790000000000000002, total: 12345678901234567890.123, note: null, 名字: 张三}

  - name: exact-window
    source: {type: bus, config: {bus: default}}
    steps:
      - window:
          size: 1m
          fields: {sum: {sum: $.data.n}, max: {max: $.data.n}, all: {collect: $.data.v}, last: {last: $.data.v}}
      - map: [$.data.sum, $.data.max, $.data.all, $.data.last]
    targets: [{name: out, type: rocketmq, config: {topic: "sums-${$.type}"}}]
    tests:
      - in:
          - data: {n: 12345678901234567890.123, v: {id: 1790000000000000001, none: null}}
          - data: {n: 1790000000000000001, v: 张三}
        out:
          - data:
              - 14135678901234567891.123
              - 12345678901234567890.123
              - [{id: 1790000000000000001, none: null}, 张三]
              - 张三

  - name: from-qingdao
    source:
      type: rocketmq
      connection: qingdao
      config: {nameserver: "ns.example.com:9876", topic: orders, tags: "paid || refunded", group: GID_route, start: {timestamp: 1798000000000}}
    targets: [{name: here, type: rocketmq, config: {topic: orders}}]
    tests:
      - in: [{tags: paid, orderId: "7", data_base64: AP8BAg==}]
        out: {here: [{tags: paid, orderId: "7", data_base64: AP8BAg==}]}
