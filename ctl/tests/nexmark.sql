-- The NEXMark queries that `demo --app nexmark` answers. The first column of each row names its query.

SELECT 'q3', p.name, p.city, p.state, a.id
FROM auction a JOIN person p ON a.seller = p.id
WHERE a.category = 10 AND p.state IN ('OR', 'ID', 'CA');

SELECT 'q4', category, SUM(final) / COUNT(*), COUNT(*)
FROM (
    SELECT a.category, MAX(b.price) AS final
    FROM bid b JOIN auction a ON a.id = b.auction
    WHERE b.time_ms BETWEEN a.time_ms AND a.expires_ms
    GROUP BY a.id, a.category
)
GROUP BY category;

WITH hop(ahead) AS (VALUES (1), (2), (3), (4), (5))
SELECT 'q5', end_ms, auction, bids
FROM (
    SELECT *, MAX(bids) OVER (PARTITION BY end_ms) AS most
    FROM (SELECT (time_ms / 2000 + ahead) * 2000 AS end_ms, auction, COUNT(*) AS bids FROM bid, hop GROUP BY 1, 2)
)
WHERE bids = most;

SELECT 'q7', time_ms, auction, bidder, price, channel, url
FROM (SELECT *, MAX(price) OVER (PARTITION BY time_ms / 10000) AS highest FROM bid)
WHERE price = highest;

SELECT DISTINCT 'q8', p.id, p.name, p.time_ms / 10000 * 10000
FROM auction a JOIN person p ON a.seller = p.id AND a.time_ms / 10000 = p.time_ms / 10000;
