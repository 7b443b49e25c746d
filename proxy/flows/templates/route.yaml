flows:
  - name: orders-by-region
    source: {type: rocketmq, config: {topic: orders}}
    targets:
      - name: europe
        when: {expr: "$.data.country IN ('DE', 'FR', 'NO')"}
        type: rocketmq
        config: {topic: orders-europe}
      - name: asia
        when: {expr: "$.data.country IN ('CN', 'JP', 'SG')"}
        type: rocketmq
        config: {topic: orders-asia}
      - name: other
        when: otherwise
        type: rocketmq
        config: {topic: orders-other}
    tests:
      - in: [{data: {country: NO}}, {data: {country: CN}}, {data: {country: BR}}]
        out:
          europe: [{data: {country: NO}}]
          asia: [{data: {country: CN}}]
          other: [{data: {country: BR}}]
