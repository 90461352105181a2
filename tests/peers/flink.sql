-- The queries of ctl/tests/nexmark.sql for Flink's streaming mode. flink_peer.py defines the table `events`.

CREATE TEMPORARY VIEW person AS SELECT id, name, city, state, ts FROM events WHERE kind = 0;
CREATE TEMPORARY VIEW auction AS SELECT id, person AS seller, category, time_ms, expires_ms, ts FROM events WHERE kind = 1;
CREATE TEMPORARY VIEW bid AS SELECT id AS auction, person AS bidder, price, channel, url, time_ms, ts FROM events WHERE kind = 2;

CREATE TEMPORARY VIEW q3 AS
SELECT p.name, p.city, p.state, a.id
FROM auction a JOIN person p ON a.seller = p.id
WHERE a.category = 10 AND p.state IN ('OR', 'ID', 'CA');

CREATE TEMPORARY VIEW q4 AS
SELECT category, SUM(winning) / COUNT(*) AS price, COUNT(*) AS auctions
FROM (
    SELECT a.category, MAX(b.price) AS winning
    FROM bid b JOIN auction a ON a.id = b.auction
    WHERE b.time_ms BETWEEN a.time_ms AND a.expires_ms
    GROUP BY a.id, a.category
)
GROUP BY category;

CREATE TEMPORARY VIEW counts AS
SELECT window_start, window_end, auction, COUNT(*) AS bids
FROM HOP(TABLE bid, DESCRIPTOR(ts), INTERVAL '2' SECOND, INTERVAL '10' SECOND)
GROUP BY window_start, window_end, auction;

CREATE TEMPORARY VIEW q5 AS
SELECT UNIX_TIMESTAMP(DATE_FORMAT(c.window_end, 'yyyy-MM-dd HH:mm:ss')) * 1000 AS end_ms, c.auction, c.bids
FROM counts c
JOIN (SELECT window_start, window_end, MAX(bids) AS bids FROM counts GROUP BY window_start, window_end) m
ON c.window_start = m.window_start AND c.window_end = m.window_end AND c.bids = m.bids;

-- Joining only a window's top bids is cheaper than joining all of them. Ringfleet's actors also keep at most 8 ties.
CREATE TEMPORARY VIEW q7 AS
SELECT b.time_ms, b.auction, b.bidder, b.price, b.channel, b.url
FROM (
    SELECT window_start, window_end, time_ms, auction, bidder, price, channel, url
    FROM (
        SELECT *, ROW_NUMBER() OVER (PARTITION BY window_start, window_end ORDER BY price DESC) AS place
        FROM TUMBLE(TABLE bid, DESCRIPTOR(ts), INTERVAL '10' SECOND)
    )
    WHERE place <= 8
) b
JOIN (
    SELECT window_start, window_end, MAX(price) AS price
    FROM TUMBLE(TABLE bid, DESCRIPTOR(ts), INTERVAL '10' SECOND)
    GROUP BY window_start, window_end
) m
ON b.window_start = m.window_start AND b.window_end = m.window_end AND b.price = m.price;

CREATE TEMPORARY VIEW q8 AS
SELECT p.id, p.name, UNIX_TIMESTAMP(DATE_FORMAT(p.window_start, 'yyyy-MM-dd HH:mm:ss')) * 1000 AS start_ms
FROM TUMBLE(TABLE person, DESCRIPTOR(ts), INTERVAL '10' SECOND) p
JOIN (
    SELECT window_start, window_end, seller
    FROM TUMBLE(TABLE auction, DESCRIPTOR(ts), INTERVAL '10' SECOND)
    GROUP BY window_start, window_end, seller
) a
ON p.window_start = a.window_start AND p.window_end = a.window_end AND p.id = a.seller;
