# The rules, flows and mirror that deploy/train runs. The script replaces PROXY and NAMESERVER.
buses:
  - name: sales
rules:
  - bus: sales
    name: large
    start: earliest
    pattern: {data: {status: [paid], total: [{numeric: [">", 400]}], customer: [{prefix: customer-}]}}
    targets:
      - {name: topic, type: rocketmq, config: {topic: large}}
      - {name: http, type: http, config: {url: "http://PROXY/v1/topics/posted/publish"}}
flows:
  - name: mapped
    source: &sales {type: rocketmq, config: {topic: sales, start: earliest}}
    steps:
      - filter: {pattern: {data: {status: [paid]}}}
      - edits: [{op: mask, path: $.data.customer, keep: 2}]
      - map: {id: $.data.id, customer: $.data.customer, total: $.data.total, items: $.data.items}
    targets: [{name: out, type: rocketmq, config: {topic: mapped, keys: $.data.id}}]
  - name: scripted
    source: *sales
    steps:
      - js: 'export default ({data}) => data.status === "paid" ? {data: {id: data.id, total: data.total}} : null;'
    targets: [{name: out, type: rocketmq, config: {topic: scripted}}]
  - name: summed
    source: *sales
    steps:
      - window: {key: $.data.customer, size: 1s, fields: {orders: count, revenue: {sum: $.data.total}}}
    targets: [{name: out, type: rocketmq, config: {topic: summed}}]
mirrors:
  - name: standby
    from: {site: main}
    to: {site: standby, nameserver: "NAMESERVER"}
    topics: [sales]
