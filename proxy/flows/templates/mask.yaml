flows:
  - name: anonymous-payments
    source: {type: rocketmq, config: {topic: payments}}
    steps:
      - edits:
          - {op: mask, path: $.data.card, keep: 4}
          - {op: lower, path: $.data.email}
          - {op: hash, path: $.data.email, salt: change-me}
          - {op: delete, path: $.data.address}
    targets:
      - {name: out, type: rocketmq, config: {topic: anonymous-payments}}
    tests:
      - in:
          - data: {card: "4111111111111111", email: Mei@example.com, address: 1 Main Street, total: 12.50}
        out:
          - data:
              card: "************1111"
              email: "a6e4ef6d948ecc29ad260a92a86a0de0a3599503c71397ef21fc18e19a7ae39c"
              total: 12.50
