"""Producers, and the Arrow batches of durable topics."""

import asyncio
import itertools
import json

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.dataset as ds
import pytest
import ringfleet as rf
from bank import GROWN, account, local_cluster, open_bank, totals, until
from oracle import load
from test_counts import terms
from test_takeover import SOURCE as CARD

START = 1_700_000_000_000
NUMBERS = itertools.count()
pytestmark = pytest.mark.filterwarnings("error::UserWarning", "ignore:.*so every row gets its default")


@pytest.fixture(scope="module")
def local():
    with local_cluster() as local:
        yield local


@pytest.fixture
def cluster(local):
    with local.connect() as connection:
        yield connection


def deployed(cluster, actor, **settings):
    name = f"s{next(NUMBERS)}"
    cluster.deploy(actor(name), **{"shards": 4, "durability": "journal", **settings})
    return name


def bank(name):
    return account(('"purse"', f'"{name}"'))


def card(name):
    return load(CARD.replace('"card"', f'"{name}"'))["Card"]


def pays(first, end):
    return pd.DataFrame({"key": np.arange(first, end) % 50, "id": range(first, end), "cents": 1})


def events(seconds):
    return pa.table({"key": [at % 7 for at in seconds], "at_ms": [START + 1000 * at for at in seconds]})


@pytest.mark.parametrize("settings", [{}, {"durability": "snapshot", "key_type": "text"}])
def test_a_producer_resumes_each_partition_and_fences_its_predecessor(cluster, settings):
    name = deployed(cluster, bank, **settings)
    old = cluster.producer(name, "feed")
    assert (old.partitions, old.resume_position()) == ([], 0)
    old.send_table("Pay", pays(0, 10_000), positions=0)
    old.send_table("Pay", pays(0, 30).assign(lsn=range(100, 160, 2)), positions="lsn", partition=3)
    old.advance(500, partition=3)
    assert terms(old.flush()) == (10_030, 10_030, 0, {}, {})
    assert (old.durable_position(), old.durable_position(3)) == (10_000, 500)

    with cluster.producer(name, "feed") as new:
        assert [(it, new.resume_position(it)) for it in new.partitions] == [(0, 10_000), (3, 500)]
        renamed = pays(9000, 11_000).rename(columns={"key": "user", "id": "n"}).drop(columns="cents")
        new.send_table("Pay", renamed, positions="n", key="user", columns={"id": "n"}, defaults={"cents": 1})
    assert terms(new.rows) == (2000, 1000, 1000, {}, {})
    with pytest.raises(rf.FencedError):
        old.send_table("Pay", pays(10_000, 12_000), positions=10_000)
        old.flush()
    with pytest.raises(rf.FencedError):
        old.rewind()
    with pytest.raises(rf.RefusedError, match="closed"):
        new.flush()
    assert totals(cluster, name) == (11_030, 11_030)


def test_positions_out_of_order_send_nothing_so_a_sorted_repeat_loses_no_row(cluster):
    name, count = deployed(cluster, bank), 10_000
    frame = pays(0, count).assign(lsn=[*range(1, count), 0])
    whole = pa.Table.from_pandas(frame, preserve_index=False)
    parts = pa.Table.from_batches(whole.to_batches(3000))
    with cluster.producer(name, "feed") as producer:
        for table in frame, parts, ds.dataset(parts), pl.from_arrow(parts).lazy(), whole.to_reader():
            with pytest.raises(rf.InvalidError, match=f"has reached {count} before 0"):
                producer.send_table("Pay", table, positions="lsn")
            assert producer.flush().read == 0
        producer.send_table("Pay", whole.sort_by("lsn"), positions="lsn")
        assert terms(producer.flush()) == (count, count, 0, {}, {})
        with pytest.raises(rf.InvalidError, match="a repeat skips.* below position 9001 "):
            producer.send_table("Pay", parts.to_reader(), positions="lsn", partition=1)


def test_bad_positions_and_rows_are_refused_and_a_corrected_table_continues(cluster):
    name = deployed(cluster, bank)
    with cluster.producer(name, "feed") as producer:
        producer.send_table("Pay", pays(0, 10), positions=0)
        for table, options, words in [
            (pays(10, 20), {"positions": 0}, "partition 0 has reached 10 before 0"),
            (pays(10, 20), {"positions": -1}, "from 0"),
            (pays(10, 20), {"positions": 2**64 - 2, "partition": 2**32 - 2}, "reserved"),
            (pays(10, 20), {"positions": "lsn"}, "no column `lsn`"),
            (pays(10, 20).assign(lsn=1.5), {"positions": "lsn"}, "not Float64"),
            (pays(10, 13).assign(lsn=[10, -1, 12]), {"positions": "lsn"}, "negative.* no row was sent"),
            (pays(10, 13).assign(lsn=[10, 11, 11]), {"positions": "lsn"}, "must ascend.* no row was sent"),
            (pays(10, 14).assign(cents=[1, 1, 1, 0.5]), {"positions": 10}, "row 4, column `cents`.* position 13 "),
        ]:
            with pytest.raises(rf.InvalidError, match=words):
                producer.send_table("Pay", table, **options)
        producer.send_table("Pay", pays(10, 20), positions=10)
    assert terms(producer.rows) == (20, 20, 0, {}, {}) and totals(cluster, name) == (20, 20)
    with pytest.raises(rf.RefusedError, match="volatile"):
        cluster.producer(deployed(cluster, bank, durability="volatile"), "feed")
    for wrong in (name, "warm"), (name, "a b"), ("nothing", "feed"):
        with pytest.raises(rf.InvalidError):
            cluster.producer(*wrong)


def test_a_flush_reports_each_dead_letter_once(cluster):
    with cluster.producer(deployed(cluster, bank), "feed") as producer:
        producer.send_table("Pay", pays(0, 3).assign(key=1, cents=2**62), positions=0)
        with pytest.raises(rf.ActorError, match="2 of the rows failed") as failed:
            producer.flush()
        assert terms(failed.value.rows) == (3, 1, 0, {}, {"handler_failed": 1, "actor_failed": 1})
        producer.send_table("Pay", pays(3, 5), positions=3)
    assert producer.rows.handled == 3


def test_a_full_shard_stops_the_producer_and_a_rewind_sends_what_is_missing(cluster):
    name = deployed(cluster, bank, shards=1, max_actors=20)
    with cluster.producer(name, "feed") as producer:
        with pytest.raises(rf.BusyError, match="no room.*rewind"):
            producer.send_table("Pay", pays(0, 100), positions=0)
            producer.flush()
        cluster.deploy(bank(name), max_actors=100)
        producer.rewind()
        first = producer.resume_position()
        producer.send_table("Pay", pays(first, 100), positions=first)
    assert totals(cluster, name) == (100, 100) and producer.rows.handled == 100


def test_event_time_spans_tables_and_opens_and_ends_only_at_a_clean_close(cluster):
    name, late = deployed(cluster, card), []
    seconds = [*range(600), 3, *range(600, 1000), 990]

    def feed(end, on_late):
        with cluster.producer(name, "feed", time=rf.EventTime("at_ms", on_late=on_late)) as producer:
            for first in range(0, end, 100):
                producer.send_table("Pay", events(seconds[first : first + 100]), positions=first, defaults={"cents": 1})
                producer.flush()
        return producer.rows

    with pytest.raises(ZeroDivisionError):
        feed(800, lambda _: 1 / 0)
    with pytest.raises(rf.RefusedError, match="belongs to producer feed"):
        cluster.producer(name, "rival", time="at_ms")
    assert terms(feed(len(seconds), late.append)) == (1002, 400, 600, {"late": 2}, {})
    assert [it.to_arrow()["at_ms"].to_pylist() for it in late] == [[START + 3000], [START + 990_000]]
    state = cluster.export(name).to_pandas()
    assert (state["count"].sum(), state["wrongs"].sum(), set(state["watermark_ms"])) == (1000, 0, {2**63 - 1})
    assert terms(feed(len(seconds), late.append)) == (1002, 0, 1002, {}, {})


def test_a_wrong_clock_at_the_end_of_a_table_is_judged_by_the_next(cluster):
    name, time = deployed(cluster, card), rf.EventTime("at_ms", keep_open=True, idle_after="1h")
    with cluster.producer(name, "feed", time=time) as producer:
        producer.send_table("Pay", events([*range(99), 9_000_000]), positions=0, defaults={"cents": 1})
        producer.advance(1000)
        producer.send_table("Pay", events(range(99, 300)), positions=1000, defaults={"cents": 1})
        with pytest.warns(UserWarning, match="1 rows were late"):
            assert terms(producer.flush()) == (301, 300, 0, {}, {"wild": 1})
        with pytest.raises(rf.InvalidError, match="only the partition 0"):
            producer.advance(1, partition=1)
        producer.send_table("Pay", events([5] * 400), positions=2000, defaults={"cents": 1})
        with pytest.raises(rf.DroppedError):
            producer.flush()
        assert producer.durable_position() == 2400
    assert cluster.state(name, 0)["watermark_ms"] == START + 299_000


def test_rows_that_wait_for_later_ones_leave_while_the_source_is_idle(cluster):
    name, time = deployed(cluster, card), rf.EventTime("at_ms", keep_open=True, idle_after="1s")
    with cluster.producer(name, "feed", time=time) as producer:
        assert producer.send_table("Pay", events([0]), positions=0, defaults={"cents": 1}).read == 0
        until("the row", lambda: producer.check().handled == 1)


def test_a_producer_takes_over_from_a_history(cluster):
    name, options = deployed(cluster, card), {"defaults": {"cents": 1}}
    cluster.warm(name, {"Pay": events(range(100))}, time="at_ms", until=START + 100_000, **options)
    with cluster.producer(name, "feed", time="at_ms") as producer:
        producer.send_table("Pay", events(range(50, 200)), positions=0, **options)
    assert terms(producer.rows) == (150, 100, 50, {}, {}) and totals(cluster, name) == (200, 200)


def test_a_cancelled_call_can_be_repeated(local, cluster):
    name, count = deployed(cluster, card), 300_000
    table = pa.table({"key": np.arange(count) % 1000, "at_ms": START + np.arange(count), "cents": np.ones(count, int)})

    async def feed():
        async with await rf.aio.connect("dev", config=local.config, timeout=60) as other:
            async with await other.producer(name, "feed", time="at_ms") as producer:
                for tries in itertools.count():
                    try:
                        await asyncio.wait_for(producer.send_table("Pay", table, positions=0), 0.001 * 1.5**tries)
                        break
                    except asyncio.TimeoutError:
                        pass
                await producer.flush()
                assert await producer.durable_position() == count
            return tries, producer.rows

    tries, rows = asyncio.run(feed())
    assert tries > 0 and terms(rows) == (count, count, 0, {}, {})
    assert totals(cluster, name) == (count, count) and cluster.export(name).to_pandas()["wrongs"].sum() == 0


def test_a_producer_follows_a_redeployment_and_starts_anew_after_a_reset(cluster):
    name = deployed(cluster, bank)
    edits = ('"purse"', f'"{name}"'), ("    cents: int\n\n@rf.message", "    cents: int\n    tip: int = 0\n\n@rf.message")
    tipped = account(*edits, ("+= m.cents", "+= m.cents + m.tip"))
    with cluster.producer(name, "feed") as producer:
        producer.send_table("Pay", pays(0, 100), positions=0)
        producer.flush()
        cluster.deploy(tipped)
        producer.send_table("Pay", pays(100, 200).assign(tip=2), positions=100)
        producer.flush()
        assert totals(cluster, name) == (200, 400)
        cluster.deploy(tipped, reset=True)
        with pytest.raises(rf.RewindError):
            producer.send_table("Pay", pays(200, 300), positions=200)
            producer.flush()
        producer.rewind()
        assert producer.resume_position() == 0
        producer.send_table("Pay", pays(0, 300), positions=0)
    assert totals(cluster, name) == (300, 300)


def test_a_tenant_has_producers_only_on_its_own_sets_and_may_ask_a_granted_one(tmp_path):
    with local_cluster() as local:
        local.run("tenant", "apply", "shop")
        admin, home = local.connect(), local.config.parent / "dev"
        admin.deploy(account(), shards=2, durability="journal")
        for tenant, name in ("shop", "purse"), ("default", "secret"):
            local.apply(name, {"type": "purse", "shards": 2, "durability": "journal", "tenant": tenant})
        local.run("tenant", "grant", "purse", "shop")
        local.run("ca", "issue", "client", "ann", "--tenant=shop", f"--dir={home}/ca", f"--identity={tmp_path}/ann")
        (tmp_path / "config").write_text(local.config.read_text().replace(f"{home}/client", f"{tmp_path}/ann"))
        with rf.connect("dev-client", config=tmp_path / "config", timeout=60) as ann:
            with admin.producer("purse", "feed") as theirs, ann.producer("purse", "feed") as ours:
                theirs.send_table("Pay", pays(0, 50), positions=0)
                ours.send_table("Pay", pays(0, 100), positions=0)
            for name, count in ("purse", 3), ("default/purse", 2):
                assert ann.ask_table(name, "Pay", pays(0, 5)).to_pandas()["count"].tolist() == [count] * 5
            with pytest.raises(rf.RefusedError, match="grant"):
                ann.producer("default/purse", "feed")
            for name, error in ("secret", rf.InvalidError), ("default/secret", rf.RefusedError):
                with pytest.raises(error, match="no set"):
                    ann.producer(name, "feed")
                with pytest.raises(rf.InvalidError, match="no set"):
                    ann.ask_table(name, "Pay", pays(0, 5))
            assert (totals(ann), totals(admin)) == ((105, 105), (55, 55))


def read(reader, end):
    batches = []
    until(f"offset {end}", lambda: batches.extend(reader.read_batches(timeout=1)) or reader.offset >= end)
    return batches


def test_batches_have_what_records_have_and_a_restore_takes_both_ends_back():
    with local_cluster() as local:
        cluster = open_bank(local, key_type="text")
        producer = cluster.producer("purse", "feed")
        producer.send_table("Pay", pays(0, 9000).assign(key=lambda it: "u" + it["key"].astype(str)), positions=0)
        producer.flush()
        cluster.deploy(account(GROWN))
        producer.send_table("Pay", pays(9000, 9100), positions=9000)
        producer.flush()

        reader, single, records = cluster.read_topic("purse.paid"), cluster.read_topic("purse.paid"), []
        batches = read(reader, 9100)
        until("the records", lambda: records.extend(single.read()) or len(records) == 9100)
        rows = sorted((row for it in batches for row in it.to_arrow().to_pylist()), key=lambda row: row["offset"])
        assert rows == [
            {"offset": it.offset, "timestamp": it.timestamp, "set": "purse", "key": it.key, **it.fields} for it in records
        ]
        assert {it.message for it in batches} == {"Paid"} and sum("fee" in row for row in rows) == 100
        assert reader.read_batches(timeout=0) == []

        async def last():
            async with await rf.aio.connect("dev", config=local.config, timeout=60) as other:
                reader = await other.read_topic("purse.paid", start=9099)
                (batch,) = await reader.read_batches(timeout=30)
                return batch.to_arrow().to_pylist(), reader.offset

        assert asyncio.run(last()) == (rows[-1:], 9100)

        store = f"--store=file://{local.config.parent}/dev/store"
        local.run("delete", "purse")
        local.run("topic", "delete", "purse.paid")
        checkpoint = json.loads(local.run("-o", "json", "checkpoint", "list", store))[-1]["checkpoint"]
        local.run("checkpoint", "restore", checkpoint, store, "--no-journal")
        with pytest.raises(rf.RewindError):
            until("the producer to notice", lambda: producer.check() is None)
        producer.rewind()
        assert producer.resume_position() == 9100
        producer.send_table("Pay", pays(9050, 9200), positions=9050)
        producer.close()
        assert totals(cluster) == (9200, 9200)
        restored = cluster.read_topic("purse.paid")
        assert restored.timeline != reader.timeline
        assert restored.resume_at(reader.id, reader.timeline, 9150) == 9100
        assert restored.resume_at(reader.id + 1, reader.timeline, 9100) is None
        restored.seek(9100)
        assert sorted(id for it in read(restored, 9200) for id in it.to_pandas()["id"]) == list(range(9100, 9200))
