flows:
  - name: imported-orders
    source:
      type: rocketmq
      # For a cluster with access control, add `connection` with the name of a connection of type `rocketmq`.
      config: {nameserver: "ns.example.com:9876", topic: orders, tags: "paid || refunded", start: earliest}
    targets:
      - {name: here, type: rocketmq, config: {topic: orders}}
    tests:
      - name: a binary body is copied unchanged
        in: [{data_base64: AP8BAg==}]
        out: {here: [{data_base64: AP8BAg==}]}
