# Every kind of definition, with every kind of object that it can contain.
topics:
  - {name: orders, readQueues: 2, writeQueues: 2, attributes: {message.type: NORMAL}}
groups:
  - name: billing
    retryPolicy:
      type: EXPONENTIAL
      exponentialRetryPolicy: {initial: 1000, max: 8000, multiplier: 2}
      customizedRetryPolicy: {next: [1000]}
users:
  - name: shop
    permissions: [{resource: "Topic:orders", actions: [Pub], decision: Allow, sourceIps: [192.0.2.1]}]
roles:
  - name: sellers
    base: reader
    policies: [{resource: "Topic:orders", actions: [Pub], allow: true}]
buses:
  - {name: shop, labels: {team: sales}}
connections:
  - name: basic
    auth: {type: basic, username: u, password: p}
    invocation: {headers: [{name: x-shop, value: a}]}
    tls: {}
  - {name: oauth, auth: {type: oauth, endpoint: "http://127.0.0.1:0/", clientId: i, clientSecret: s, parameters: {audience: a}}}
  - {name: none, auth: {type: none}}
destinations:
  - {name: crm, url: "http://127.0.0.1:0/"}
subjects:
  - name: part
    versions: [{version: 1, id: 7, format: json, schema: '{"type": "string"}'}]
  - name: whole
    format: json
    schema: {$ref: part.json}
    references: [{name: part.json, subject: part, version: 1}]
schemas:
  - {bus: default, type: order.paid, schema: {required: [total]}}
rules:
  - bus: default
    name: big
    pattern: {type: [order.paid]}
    start: {timestamp: 1000}
    targets:
      - name: out
        type: rocketmq
        config: {topic: orders, body: {form: JSONPATH, value: $.data}}
        edits: [{op: mask, path: $.data.card, keep: 4}, {op: insert, path: $.data.a, value: {b: 1}}]
        retry: {attempts: 3}
        batch: {count: 2}
  - {bus: default, name: hourly, schedule: rate(1 hour), targets: [{name: out, type: stdout}]}
webhooks:
  - {bus: default, name: github, verify: {type: github, secret: open-sesame}}
archives:
  - {name: all, bus: default, pattern: {type: [order.paid]}}
flows:
  - name: steps
    source: {type: rocketmq, config: {topic: orders, start: {timestamp: 1000}}}
    steps:
      - filter: {pattern: {type: [a]}}
      - edits: [{op: mask, path: $.data.card, keep: 4}, {op: rename, path: $.data.a, to: b}]
      - parse: {format: json, path: $.data.payload}
      - split: {path: $.data.items}
      - lookup: {topic: customers, key: $.data.customer, into: $.data.known}
      - call: {url: "http://127.0.0.1:0/", into: $.data.answer}
      - map: {id: $.data.id}
    targets:
      - name: out
        type: rocketmq
        when: {tags: a}
        config: {topic: audit, body: {form: JSONPATH, value: $.data}}
        edits: [{op: delete, path: $.data.card}]
        retry: {attempts: 3}
        batch: {count: 2}
    tests:
      - {in: [{data: {a: 1}}], out: []}
  - name: state
    source: {type: bus, config: {bus: default}}
    time: {path: $.data.at, lateness: 5s}
    steps:
      - dedupe: {key: $.data.id, ttl: 1d}
      - join:
          left: {when: {tags: a}, key: $.data.id}
          right: {when: {tags: b}, key: $.data.id}
          within: {before: 1m, after: 1m}
          into: $.data.other
      - window: {key: $.data.shop, size: 1m, fields: {revenue: {sum: $.data.total, when: {tags: a}}}}
    targets: [{name: out, type: stdout}]
  - name: outside
    source: {type: kafka, config: {brokers: "127.0.0.1:1", topic: orders, start: {timestamp: 1000}}}
    targets: [{name: out, type: stdout}]
mirrors:
  - {name: copy, from: {site: east}, to: {site: west, nameserver: "127.0.0.1:1"}, topics: [orders], start: {timestamp: "2026-01-31T08:15:00Z"}}
teams:
  - {name: sales}
services:
  - {name: checkout, sends: [{channel: "topic:orders", type: paid}]}
channels:
  - {channel: "topic:orders"}
types:
  - channel: "topic:orders"
    type: paid
    examples: [{name: one, data: {total: 1}}]
  - {channel: "topic:orders", type: packed, format: {avro: '"string"'}}
