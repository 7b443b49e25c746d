flows:
  - name: server-errors
    source: {type: rocketmq, config: {topic: logs}}
    steps:
      - split: {separator: "\n"}
      - parse: {regex: '^(?<time>\S+) (?<level>[A-Z]+) (?<message>.*)$'}
      - filter: {expr: "$.data.level = 'ERROR'"}
    targets:
      - {name: out, type: rocketmq, config: {topic: server-errors}}
    tests:
      - in:
          - data: |
              2026-01-31T08:15:00Z INFO started
              2026-01-31T08:15:02Z ERROR the disk is full
        out:
          - data: {time: "2026-01-31T08:15:02Z", level: ERROR, message: the disk is full}
