# The values of the release under load.
image: ferromq:0.6.0
broker:
  # Two groups must fit on two cores.
  resources: {requests: {cpu: 100m}}
external:
  address: 198.51.100.1:30081
backup:
  schedule: "0 0 29 2 *"
  claim: backups
apply:
  secret: passwords
  resources:
    topics: [{name: outside-grpc}, {name: outside-remoting}, {name: outside-kafka}, {name: orders}]
    groups: [{name: outside-grpc}, {name: outside-remoting}]
    users:
      - name: partner
        passwordFile: /run/secrets/apply/partner
        permissions:
          - {resource: "Topic:outside-*", actions: [Pub, Sub], decision: Allow}
          - {resource: "Group:outside-*", actions: [Sub], decision: Allow}
    rules:
      - name: all
        pattern: {type: [order.paid]}
        targets: [{name: out, type: rocketmq, config: {topic: paid}}]
    flows:
      - name: copy
        source: {type: rocketmq, config: {topic: orders}}
        targets: [{name: out, type: rocketmq, config: {topic: audit}}]
