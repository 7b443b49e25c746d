buses:
  - name: orders
connections:
  - name: standby
    auth: {type: rocketmq, accessKey: admin, secretKey: SECRET}
rules:
  - bus: orders
    name: forward
    start: earliest
    targets: [{name: out, type: rocketmq, order: queue, config: {topic: forwarded}}]
flows:
  - name: count
    source: {type: rocketmq, config: {topic: orders, start: earliest}}
    partitions: 2
    steps:
      - state:
          key: $.data.producer
          js: |
            export function onEvent(event, key) {
              key.state = (key.state ?? 0) + 1;
              return {data: {...event.data, count: key.state}};
            }
    targets: [{name: out, type: rocketmq, config: {topic: counted}}]
mirrors:
  - name: standby
    from: {site: main}
    to: {site: standby, nameserver: "NAMESERVER", connection: standby}
    topics: [orders]
