flows:
  - name: order-totals
    source: {type: rocketmq, config: {topic: orders}}
    steps:
      # The function returns an event, an array of events, or null to drop the event.
      - js: |
          export default ({data}) => {
            const cents = data.items.reduce((sum, item) => sum + item.cents * item.qty, 0);
            return cents > 0 ? {data: {id: data.orderId, cents}} : null;
          };
    targets:
      - {name: out, type: rocketmq, config: {topic: order-totals}}
    tests:
      - in:
          - data: {orderId: 7, items: [{cents: 250, qty: 2}, {cents: 100, qty: 1}]}
          - data: {orderId: 8, items: []}
        out:
          - data: {id: 7, cents: 600}
