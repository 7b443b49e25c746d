flows:
  - name: readings-json
    source: {type: rocketmq, config: {topic: readings-csv}}
    steps:
      # Each record becomes a message. Without `columns`, the first record names the columns.
      - parse: {format: csv, columns: [sensor, celsius, alarm], charset: utf-8}
      - edits:
          - {op: cast, path: $.data.celsius, to: number}
          - {op: cast, path: $.data.alarm, to: boolean}
    targets:
      - {name: out, type: rocketmq, config: {topic: readings}}
    tests:
      - in:
          - data: |
              cellar,11.5,false
              "oven, left",230,true
        out:
          - data: {sensor: cellar, celsius: 11.5, alarm: false}
          - data: {sensor: "oven, left", celsius: 230, alarm: true}
      - name: a record with a wrong value is a dead letter
        in:
          - data: "cellar,warm,false"
        out: []
        dead: [{step: 2, reason: is not a number}]
