-- The expected results of flows.yaml, from the tables `messages (body, stored)` and `side_input (key, value)`. The view
-- of a query has one column, which is a result as JSON. The final events have the id 0, and their windows stay open.

CREATE TABLE persons AS
SELECT body ->> 'id' AS id, body ->> 'name' AS name, body ->> 'city' AS city, body ->> 'state' AS state, body ->> 'at' AS at
FROM messages WHERE body ->> 'kind' = 'person';

CREATE TABLE auctions AS
SELECT body ->> 'id' AS id, body ->> 'seller' AS seller, body ->> 'category' AS category, body ->> 'at' AS opened,
       body ->> 'expires' AS expires, body AS item
FROM messages WHERE body ->> 'kind' = 'auction';

CREATE TABLE bids AS
SELECT *, date(at / 1000, 'unixepoch') AS day, strftime('%H:%M', at / 1000, 'unixepoch') AS minute,
       price < 10000 AS low, price BETWEEN 10000 AND 999999 AS medium, price > 999999 AS high
FROM (SELECT body ->> 'auction' AS auction, body ->> 'bidder' AS bidder, body ->> 'price' AS price,
             body ->> 'channel' AS channel, body ->> 'url' AS url, body ->> 'at' AS at, body ->> 'extra' AS extra,
             body, stored
      FROM messages WHERE body ->> 'kind' = 'bid');

CREATE VIEW windowed_bids AS SELECT * FROM bids WHERE auction > 0;

CREATE VIEW winners AS
SELECT * FROM (SELECT *, rank() OVER (PARTITION BY id ORDER BY price DESC, at) AS place
               FROM windowed_bids JOIN auctions ON id = auction WHERE opened <= at AND at <= expires)
WHERE place = 1;

CREATE VIEW q0 AS
SELECT json_remove(body, '$.kind', '$.channel', '$.url') FROM bids;

CREATE VIEW q1 AS
SELECT json_object('auction', auction, 'bidder', bidder, 'price', price * 908 / 1000.0, 'at', at, 'extra', extra) FROM bids;

CREATE VIEW q2 AS
SELECT json_object('auction', auction, 'price', price) FROM bids WHERE auction / 123 * 123 = auction;

CREATE VIEW q3 AS
SELECT json_object('name', name, 'city', city, 'state', state, 'id', auctions.id)
FROM persons JOIN auctions ON seller = persons.id WHERE state IN ('CA', 'ID', 'OR') AND category = 10;

CREATE VIEW q4 AS
SELECT json_object('key', category, 'price', sum(price) / count(*)) FROM winners GROUP BY category;

CREATE VIEW q5 AS
WITH offsets (n) AS (VALUES (1), (2), (3), (4), (5)),
     counts AS (SELECT auction, (at / 2000 + n) * 2000 AS until, count(*) AS bids FROM windowed_bids, offsets GROUP BY 1, 2)
SELECT json_object('auction', auction, 'bids', bids, 'until', until)
FROM (SELECT *, rank() OVER (PARTITION BY until ORDER BY bids DESC) AS place FROM counts) WHERE place = 1;

CREATE VIEW q6 AS
SELECT json_object('key', json_array(seller, auction), 'price', sum(price) OVER recent / count(*) OVER recent)
FROM winners WINDOW recent AS (PARTITION BY seller ORDER BY at ROWS 10 PRECEDING);

CREATE VIEW q7 AS
SELECT json_remove(body, '$.kind', '$.channel', '$.url')
FROM (SELECT body, rank() OVER (PARTITION BY at / 10000 ORDER BY price DESC) AS place FROM windowed_bids) WHERE place = 1;

CREATE VIEW q8 AS
SELECT json_object('id', id, 'name', name, 'since', at - at % 10000)
FROM persons WHERE id > 0 AND (id, at / 10000) IN (SELECT seller, opened / 10000 FROM auctions);

CREATE VIEW q9 AS
SELECT json_object('item', json(item), 'bidder', bidder, 'price', price, 'at', at, 'extra', extra) FROM winners;

CREATE VIEW q10 AS
SELECT json_set(json_remove(body, '$.kind', '$.channel', '$.url'), '$.day', day, '$.minute', minute) FROM bids;

CREATE VIEW q11 AS
WITH pauses AS (SELECT bidder, at, at - lag(at, 1, 0) OVER (PARTITION BY bidder ORDER BY at) AS pause FROM windowed_bids),
     sessions AS (SELECT *, sum(pause >= 10000) OVER (PARTITION BY bidder ORDER BY at) AS session FROM pauses)
SELECT json_object('bidder', bidder, 'bids', count(*), 'since', min(at), 'until', max(at) + 10000)
FROM sessions GROUP BY bidder, session;

CREATE VIEW q12 AS
SELECT json_object('bidder', bidder, 'bids', count(*), 'since', since, 'until', since + 10000)
FROM (SELECT bidder, stored - stored % 10000 AS since FROM windowed_bids) GROUP BY bidder, since;

CREATE VIEW q13 AS
SELECT json_object('auction', auction, 'bidder', bidder, 'price', price, 'at', at, 'value', value)
FROM bids JOIN side_input ON key = auction % 10000;

CREATE VIEW q14 AS
SELECT json_object(
    'auction', auction, 'bidder', bidder, 'price', price * 908 / 1000.0, 'at', at, 'extra', extra,
    'period', iif(minute < '07:00' OR minute >= '20:00', 'nightTime', iif(minute >= '08:00' AND minute < '19:00', 'dayTime', 'otherTime')),
    'letters', length(extra) - length(replace(extra, 'c', '')))
FROM bids WHERE price * 908 > 1000000000 AND price * 908 < 50000000000;

-- The rows without a channel are those of q15.
CREATE VIEW statistics AS
SELECT channel, day, max(minute) AS minute, json_object(
    'bids', count(*), 'lowBids', sum(low), 'mediumBids', sum(medium), 'highBids', sum(high),
    'bidders', count(DISTINCT bidder), 'auctions', count(DISTINCT auction),
    'lowBidders', count(DISTINCT iif(low, bidder, NULL)), 'lowAuctions', count(DISTINCT iif(low, auction, NULL)),
    'mediumBidders', count(DISTINCT iif(medium, bidder, NULL)), 'mediumAuctions', count(DISTINCT iif(medium, auction, NULL)),
    'highBidders', count(DISTINCT iif(high, bidder, NULL)), 'highAuctions', count(DISTINCT iif(high, auction, NULL))) AS numbers
FROM (SELECT channel, day, minute, bidder, auction, low, medium, high FROM bids
      UNION ALL SELECT NULL, day, minute, bidder, auction, low, medium, high FROM bids)
GROUP BY channel, day;

CREATE VIEW q15 AS
SELECT json_set(numbers, '$.key', day) FROM statistics WHERE channel IS NULL;

CREATE VIEW q16 AS
SELECT json_set(numbers, '$.key', json_array(channel, day), '$.minute', minute) FROM statistics WHERE channel IS NOT NULL;

CREATE VIEW q17 AS
SELECT json_object(
    'key', json_array(auction, day), 'bids', count(*), 'lowBids', sum(low), 'mediumBids', sum(medium), 'highBids', sum(high),
    'lowest', min(price), 'highest', max(price), 'average', sum(price) / count(*), 'total', sum(price))
FROM bids GROUP BY auction, day;

CREATE VIEW q18 AS
SELECT json_object('key', json_array(bidder, auction), 'bid', json(body))
FROM (SELECT *, row_number() OVER (PARTITION BY auction, bidder ORDER BY at DESC) AS place FROM bids) WHERE place = 1;

CREATE VIEW q19 AS
SELECT json_object('key', json_array(auction, place), 'bid', json(body))
FROM (SELECT *, rank() OVER (PARTITION BY auction ORDER BY price DESC, at) AS place FROM windowed_bids) WHERE place < 11;

CREATE VIEW q20 AS
SELECT json_set(body, '$.item', json(item)) FROM auctions JOIN bids ON auction = id WHERE category = 10;

-- In the generated URLs, `channel_id` is the last parameter.
CREATE VIEW q21 AS
WITH known (name, id) AS (VALUES ('Apple', '0'), ('Google', '1'), ('Facebook', '2'), ('Baidu', '3'))
SELECT json_object('auction', auction, 'bidder', bidder, 'price', price, 'channel', channel,
                   'channelId', coalesce(id, substr(url, instr(url, '&channel_id=') + 12)))
FROM bids LEFT JOIN known ON name = channel WHERE id IS NOT NULL OR instr(url, '&channel_id=');

CREATE VIEW q22 AS
SELECT json_object('auction', auction, 'bidder', bidder, 'price', price, 'channel', channel,
                   'folders', json_array(parts ->> 3, parts ->> 4, parts ->> 5))
FROM (SELECT *, '["' || replace(url, '/', '","') || '"]' AS parts FROM bids);
