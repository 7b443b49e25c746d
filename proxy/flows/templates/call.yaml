flows:
  - name: orders-with-rates
    source: {type: rocketmq, config: {topic: orders}}
    steps:
      - call:
          url: "https://rates.example.com/v1/${{ $.data.currency }}"
          cache: 5m
          into: $.data.rate
          onMissing: fail
    targets:
      - {name: out, type: rocketmq, config: {topic: orders-with-rates}}
    tests:
      - call:
          "https://rates.example.com/v1/EUR": {usd: 1.08}
        in: [{data: {currency: EUR}}]
        out: [{data: {currency: EUR, rate: {usd: 1.08}}}]
