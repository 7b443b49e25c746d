# The queries q0 to q22 of the Nexmark benchmark, without JavaScript. The topic `nexmark` has persons, auctions and
# bids, which differ in `kind`. The field `at` is the event time in milliseconds.
#
# The results of q4, q6 and q15 to q19 are updating tables: the last result with a `key` is the current row of that key.

x-source: &source {type: rocketmq, config: {topic: nexmark, start: earliest}}
# With `idle: 1h`, the watermark waits for every queue, however slow the machine is.
x-time: &time {path: $.data.at, lateness: 4s, idle: 1h}

x-conditions:
  - &person {expr: "$.data.kind = 'person'"}
  - &auction {expr: "$.data.kind = 'auction'"}
  - &bid {expr: "$.data.kind = 'bid'"}
  - &low {expr: "$.data.price < 10000"}
  - &medium {expr: "$.data.price >= 10000 AND $.data.price < 1000000"}
  - &high {expr: "$.data.price >= 1000000"}

x-values:
  - &day "${{ format_time($.data.at, '%Y-%m-%d') }}"
  - &minute "${{ format_time($.data.at, '%H:%M') }}"

# These three steps find the winning bid of each auction, for q4, q6 and q9.
# Adapted: Nexmark revises the winner after each bid. A window cannot follow a running total, so a session reports the
# winner once, ten minutes after the last valid bid. No auction may last longer than that.
x-winners:
  - &add-auction
    join:
      left: {when: *bid, key: $.data.auction}
      right: {when: *auction, key: $.data.id}
      into: $.data.item
      onMissing: drop
  - &before-expiry
    filter: {expr: "$.data.at <= $.data.item.expires"}
  - &winner
    window:
      key: $.data.auction
      gap: 10m
      columns: {item: $.data.item, bidder: $.data.bidder, price: $.data.price, at: $.data.at, extra: $.data.extra}
      select: SELECT * FROM events ORDER BY price DESC, at LIMIT 1

flows:
  - name: q0
    description: All bids.
    source: *source
    steps:
      - filter: *bid
      - map: {auction: $.data.auction, bidder: $.data.bidder, price: $.data.price, at: $.data.at, extra: $.data.extra}
    targets: [{name: out, type: rocketmq, config: {topic: q0}}]

  - name: q1
    description: Bids with their prices in euros.
    source: *source
    steps:
      - filter: *bid
      - map:
          auction: $.data.auction
          bidder: $.data.bidder
          price: ${{ $.data.price * 0.908 }}
          at: $.data.at
          extra: $.data.extra
    targets: [{name: out, type: rocketmq, config: {topic: q1}}]

  - name: q2
    description: The bids for a sample of the auctions.
    source: *source
    steps:
      - filter: {expr: "$.data.kind = 'bid' AND $.data.auction % 123 = 0"}
      - map: {auction: $.data.auction, price: $.data.price}
    targets: [{name: out, type: rocketmq, config: {topic: q2}}]

  # Adapted: Nexmark keeps both sides forever. A join of two streams needs a period, which here covers all events.
  - name: q3
    description: The auctions of one category whose sellers live in one of three states.
    source: *source
    time: *time
    partitions: 2
    steps:
      - join:
          left: {when: {expr: "$.data.kind = 'auction' AND $.data.category = 10"}, key: $.data.seller}
          right: {when: {expr: "$.data.kind = 'person' AND $.data.state IN ('CA', 'ID', 'OR')"}, key: $.data.id}
          within: 7d
          into: $.data.person
          onMissing: drop
      - map: {name: $.data.person.name, city: $.data.person.city, state: $.data.person.state, id: $.data.id}
    targets: [{name: out, type: rocketmq, config: {topic: q3}}]

  - name: q4
    description: The average winning price in each category, as an integer.
    source: *source
    time: *time
    partitions: 1
    steps:
      - *add-auction
      - *before-expiry
      - *winner
      - window: {key: $.data.item.category, fields: {price: {avg: $.data.price}}}
      - map: {key: $.data.key, price: "${{ trunc($.data.price) }}"}
    targets: [{name: out, type: rocketmq, config: {topic: q4}}]

  - name: q5
    description: The auctions with the most bids in ten seconds, every two seconds.
    source: *source
    time: *time
    partitions: 2
    steps:
      - filter: *bid
      - window: {key: $.data.auction, size: 10s, every: 2s, fields: {bids: count}}
      - window:
          size: 2s
          columns: {auction: $.data.key, bids: $.data.bids}
          select: SELECT auction, bids FROM events WHERE bids = (SELECT max(bids) FROM events)
      - map: {auction: $.data.auction, bids: $.data.bids, until: "${{ ms($.data.end) }}"}
    targets: [{name: out, type: rocketmq, config: {topic: q5}}]

  # Adapted: a running total has no `select`, so a session keeps the sales. It forgets a seller after a week without one.
  - name: q6
    description: For each sale, the average of its price and of the seller's ten previous prices, as an integer.
    source: *source
    time: *time
    partitions: 1
    steps:
      - *add-auction
      - *before-expiry
      - *winner
      - window:
          key: $.data.item.seller
          gap: 7d
          emit: 1h
          columns: {auction: $.data.key, price: $.data.price, at: $.data.at}
          select: SELECT auction, avg(price) OVER (ORDER BY at ROWS 10 PRECEDING) AS price FROM events
      - map: {key: [$.data.key, $.data.auction], price: "${{ trunc($.data.price) }}"}
    targets: [{name: out, type: rocketmq, config: {topic: q6}}]

  # Adapted: the version for Flink also matches a bid at the very end of a window. Here, each bid is in one window.
  - name: q7
    description: The highest bids in each period of ten seconds.
    source: *source
    time: *time
    partitions: 1
    steps:
      - filter: *bid
      - window:
          size: 10s
          columns: &bid-columns
            {auction: $.data.auction, bidder: $.data.bidder, price: $.data.price, at: $.data.at, extra: $.data.extra}
          select: SELECT * FROM events WHERE price = (SELECT max(price) FROM events)
      - map: *bid-columns
    targets: [{name: out, type: rocketmq, config: {topic: q7}}]

  - name: q8
    description: The persons who registered and opened an auction in the same period of ten seconds.
    source: *source
    time: *time
    partitions: 2
    steps:
      - filter: {expr: "$.data.kind <> 'bid'"}
      - window:
          key: ${{ coalesce($.data.seller, $.data.id) }}
          size: 10s
          fields: {name: {first: $.data.name, when: *person}, auctions: {count: "*", when: *auction}}
      - filter: {expr: "$.data.name IS NOT NULL AND $.data.auctions > 0"}
      - map: {id: $.data.key, name: $.data.name, since: "${{ ms($.data.start) }}"}
    targets: [{name: out, type: rocketmq, config: {topic: q8}}]

  - name: q9
    description: Each auction with its winning bid.
    source: *source
    time: *time
    partitions: 2
    steps:
      - *add-auction
      - *before-expiry
      - *winner
      - map: {item: $.data.item, bidder: $.data.bidder, price: $.data.price, at: $.data.at, extra: $.data.extra}
    targets: [{name: out, type: rocketmq, config: {topic: q9}}]

  # Adapted: Nexmark writes files in folders by day and minute. This flow writes to a topic, like the others.
  - name: q10
    description: Bids with the day and the minute by which an archive is partitioned.
    source: *source
    steps:
      - filter: *bid
      - map:
          auction: $.data.auction
          bidder: $.data.bidder
          price: $.data.price
          at: $.data.at
          extra: $.data.extra
          day: *day
          minute: *minute
    targets: [{name: out, type: rocketmq, config: {topic: q10}}]

  - name: q11
    description: The number of bids in each session of a bidder.
    source: *source
    time: *time
    partitions: 2
    steps:
      - filter: *bid
      - window: {key: $.data.bidder, gap: 10s, fields: {bids: count}}
      - map: &bids-in-period
          {bidder: $.data.key, bids: $.data.bids, since: "${{ ms($.data.start) }}", until: "${{ ms($.data.end) }}"}
    targets: [{name: out, type: rocketmq, config: {topic: q11}}]

  # Adapted: the store time replaces the processing time, so a restart does not change the results.
  - name: q12
    description: The number of bids of each bidder in ten seconds of store time.
    source: *source
    time: {idle: 1h}
    partitions: 2
    steps:
      - filter: *bid
      - window: {key: $.data.bidder, size: 10s, fields: {bids: count}}
      - map: *bids-in-period
    targets: [{name: out, type: rocketmq, config: {topic: q12}}]

  # Adapted: the side input is a compacted topic instead of a file.
  - name: q13
    description: Bids with a value from a side input.
    source: *source
    steps:
      - filter: *bid
      - lookup: {topic: side-input, key: "${{ $.data.auction % 10000 }}", into: $.data.value, onMissing: drop}
      - map: {auction: $.data.auction, bidder: $.data.bidder, price: $.data.price, at: $.data.at, value: $.data.value}
    targets: [{name: out, type: rocketmq, config: {topic: q13}}]

  - name: q14
    description: Bids in a range of prices, with their time of day and the number of letters c in their text.
    source: *source
    steps:
      - filter: *bid
      - map:
          auction: $.data.auction
          bidder: $.data.bidder
          price: ${{ $.data.price * 0.908 }}
          period: >-
            ${{ CASE WHEN hour($.data.at) BETWEEN 8 AND 18 THEN 'dayTime'
            WHEN hour($.data.at) IN (7, 19) THEN 'otherTime' ELSE 'nightTime' END }}
          at: $.data.at
          extra: $.data.extra
          letters: ${{ length($.data.extra) - length(replace($.data.extra, 'c', '')) }}
      - filter: {expr: "$.data.price > 1000000 AND $.data.price < 50000000"}
    targets: [{name: out, type: rocketmq, config: {topic: q14}}]

  - name: q15
    description: The numbers of bids, bidders and auctions for each day, in three ranges of prices.
    source: *source
    time: *time
    partitions: 2
    steps:
      - filter: *bid
      - window:
          key: *day
          fields:
            bids: count
            lowBids: {count: "*", when: *low}
            mediumBids: {count: "*", when: *medium}
            highBids: {count: "*", when: *high}
            bidders: {countDistinct: $.data.bidder}
            lowBidders: {countDistinct: $.data.bidder, when: *low}
            mediumBidders: {countDistinct: $.data.bidder, when: *medium}
            highBidders: {countDistinct: $.data.bidder, when: *high}
            auctions: {countDistinct: $.data.auction}
            lowAuctions: {countDistinct: $.data.auction, when: *low}
            mediumAuctions: {countDistinct: $.data.auction, when: *medium}
            highAuctions: {countDistinct: $.data.auction, when: *high}
      - &without-period
        edits:
          - {op: delete, path: $.data.start}
          - {op: delete, path: $.data.end}
          - {op: delete, path: $.data.closedBy}
          - {op: delete, path: $.data.final}
    targets: [{name: out, type: rocketmq, config: {topic: q15}}]

  - name: q16
    description: The numbers of q15 for each channel and day, with the minute of the latest bid.
    source: *source
    time: *time
    partitions: 2
    steps:
      - filter: *bid
      - window:
          key: [$.data.channel, *day]
          fields:
            minute: {max: *minute}
            bids: count
            lowBids: {count: "*", when: *low}
            mediumBids: {count: "*", when: *medium}
            highBids: {count: "*", when: *high}
            bidders: {countDistinct: $.data.bidder}
            lowBidders: {countDistinct: $.data.bidder, when: *low}
            mediumBidders: {countDistinct: $.data.bidder, when: *medium}
            highBidders: {countDistinct: $.data.bidder, when: *high}
            auctions: {countDistinct: $.data.auction}
            lowAuctions: {countDistinct: $.data.auction, when: *low}
            mediumAuctions: {countDistinct: $.data.auction, when: *medium}
            highAuctions: {countDistinct: $.data.auction, when: *high}
      - *without-period
    targets: [{name: out, type: rocketmq, config: {topic: q16}}]

  - name: q17
    description: The numbers and the prices of the bids for each auction and day.
    source: *source
    time: *time
    partitions: 2
    steps:
      - filter: *bid
      - window:
          key: [$.data.auction, *day]
          fields:
            bids: count
            lowBids: {count: "*", when: *low}
            mediumBids: {count: "*", when: *medium}
            highBids: {count: "*", when: *high}
            lowest: {min: $.data.price}
            highest: {max: $.data.price}
            average: {avg: $.data.price}
            total: {sum: $.data.price}
      - edits: [{op: update, path: $.data.average, value: "${{ trunc($.data.average) }}"}]
      - *without-period
    targets: [{name: out, type: rocketmq, config: {topic: q17}}]

  - name: q18
    description: The latest bid of each bidder in each auction.
    source: *source
    time: *time
    partitions: 2
    steps:
      - filter: *bid
      - window: {key: [$.data.bidder, $.data.auction], fields: {bid: {last: $.data}}}
      - *without-period
    targets: [{name: out, type: rocketmq, config: {topic: q18}}]

  # Adapted: a running total has no `select`, so a session keeps the bids. It revises the ranking once a minute, and
  # forgets an auction after a week without a bid. Of two bids with the same price, the earlier one ranks higher.
  - name: q19
    description: The ten highest bids of each auction.
    source: *source
    time: *time
    partitions: 2
    steps:
      - filter: *bid
      - window:
          key: $.data.auction
          gap: 7d
          emit: 1m
          columns: {bid: $.data, price: $.data.price, at: $.data.at}
          select: SELECT bid, row_number() OVER (ORDER BY price DESC, at) AS place FROM events ORDER BY place LIMIT 10
      - map: {key: [$.data.key, $.data.place], bid: $.data.bid}
    targets: [{name: out, type: rocketmq, config: {topic: q19}}]

  # Adapted: the join has a period, as in q3.
  - name: q20
    description: The bids in one category, with their auctions.
    source: *source
    time: *time
    partitions: 2
    steps:
      - join:
          left: {when: *bid, key: $.data.auction}
          right: {when: {expr: "$.data.kind = 'auction' AND $.data.category = 10"}, key: $.data.id}
          within: 7d
          into: $.data.item
          onMissing: drop
    targets: [{name: out, type: rocketmq, config: {topic: q20}}]

  - name: q21
    description: Bids with the id of their channel, which is either well known or a parameter of the URL.
    source: *source
    steps:
      - filter: *bid
      - map:
          auction: $.data.auction
          bidder: $.data.bidder
          price: $.data.price
          channel: $.data.channel
          channelId: >-
            ${{ CASE lower($.data.channel) WHEN 'apple' THEN '0' WHEN 'google' THEN '1' WHEN 'facebook' THEN '2'
            WHEN 'baidu' THEN '3' ELSE regexp_extract($.data.url, '(?:^|&)channel_id=([^&]*)', 1) END }}
      - filter: {expr: "$.data.channelId IS NOT NULL"}
    targets: [{name: out, type: rocketmq, config: {topic: q21}}]

  - name: q22
    description: Bids with the first three folders of their URLs.
    source: *source
    steps:
      - filter: *bid
      - map:
          auction: $.data.auction
          bidder: $.data.bidder
          price: $.data.price
          channel: $.data.channel
          folders:
            - ${{ split_part($.data.url, '/', 4) }}
            - ${{ split_part($.data.url, '/', 5) }}
            - ${{ split_part($.data.url, '/', 6) }}
    targets: [{name: out, type: rocketmq, config: {topic: q22}}]
