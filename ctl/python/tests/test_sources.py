"""Kafka sources with event time: wrong clocks, idle partitions, owners, repairs, deployments and histories."""

import contextlib
import itertools
import json
import signal
import subprocess
import time
import urllib.request
from datetime import datetime

import pandas as pd
import pytest
import ringfleet as rf
from broker import BINARY, JARS, PARTITIONS, apache_kafka, free_port, running, until
from oracle import load

pytestmark = pytest.mark.skipif(not JARS, reason="`.ci/run --full pipeline` runs it")
START, YEAR, KEYS = 1_700_000_000_000, 365 * 86_400_000, 20
NUMBERS = itertools.count()
TYPE = """
@rf.message
class Click:
    at_ms: int

@rf.actor("NAME")
class Visitor:
    clicks: int
    sessions: int
    quiet: rf.Alarm = rf.Alarm()

    def on_click(self, m: Click, ctx: rf.Ctx):
        self.clicks += 1
        self.quiet.set_latest(m.at_ms + 30_000)
"""
HANDLER = """
    def on_watermark(self, m: rf.Watermark, ctx: rf.Ctx):
        self.sessions += self.quiet.fires(m.time_ms)
"""


@pytest.fixture(scope="module")
def brokers(tmp_path_factory):
    with apache_kafka(tmp_path_factory.mktemp("kafka")) as address:
        yield address


class Site:
    """A durable set and a topic of the same name."""

    def __init__(self, cluster, brokers, folder, handler):
        import confluent_kafka

        self.cluster, self.brokers, self.folder, self.name = cluster, brokers, folder, f"site{next(NUMBERS)}"
        self.kafka = confluent_kafka.Producer({"bootstrap.servers": brokers})
        until(lambda: not self.kafka.list_topics(self.name, 60).topics[self.name].error)
        self.deploy(handler, durability="journal", shards=4)

    def deploy(self, handler, **settings):
        self.cluster.deploy(load((TYPE + handler).replace("NAME", self.name))["Visitor"], **settings)

    def produce(self, times, partitions=1):
        for at, at_ms in enumerate(times):
            self.kafka.produce(self.name, json.dumps({"at_ms": at_ms}), str(at % KEYS), at % partitions)
        assert self.kafka.flush(60) == 0

    def warm(self, times, **options):
        history = pd.DataFrame({"key": [at % KEYS for at in range(len(times))], "at_ms": list(times)})
        return self.cluster.warm(self.name, {"Click": history}, time="at_ms", **options)

    def total(self, field):
        return int(self.cluster.export(self.name).to_pandas()[field].sum())

    def producer(self, verb, *arguments):
        subprocess.run([BINARY, "--deadline=1m", "producer", verb, self.name, *arguments], check=True)

    @contextlib.contextmanager
    def source(self, name="in", **fields):
        """Runs a connector. Yields its process, which also has its `status()` and its `last_words()`."""
        kafka = {"brokers": self.brokers, "protocol": "plaintext", "topic": self.name}
        source = {"kafka": kafka, "set": self.name, "message": "Click"}
        source |= {"event_time": {"field": "at_ms", "idle_after": "1s"}} | fields
        head = {"apiVersion": "ringfleet.io/v1alpha1", "kind": "Connector", "metadata": {"name": name}}
        address, file = f"127.0.0.1:{free_port()}", self.folder / f"{next(NUMBERS)}.yaml"
        file.write_text(json.dumps(head | {"spec": {"source": {key: it for key, it in source.items() if it}}}))
        log = file.with_suffix(".log")
        with running([BINARY, "connector", "run", "-f", str(file), "--http", address], log) as process:
            process.status = lambda: json.load(urllib.request.urlopen(f"http://{address}/status"))[0]
            process.last_words = lambda: log.read_text() if process.wait(120) == 1 else ""
            yield process


@pytest.fixture
def new_site(brokers, tmp_path):
    with rf.connect(timeout=60) as cluster:
        yield lambda handler=HANDLER: Site(cluster, brokers, tmp_path, handler)


def ticks(first, count, step=100):
    return range(first, first + count * step, step)


def has_read(source, rows):
    """Waits until the source has dealt with so many rows, and returns how many it has not sent."""

    def is_done():
        status = source.status()
        return status["delivered"] + status["late"] >= rows and status["lag"] == 0 and status

    return until(is_done)["late"]


@pytest.mark.parametrize(("is_live", "wrong"), [(True, 40), (True, 5000), (False, 5000)])
def test_a_run_of_wrong_clocks_is_diverted(new_site, is_live, wrong):
    site, start = new_site(), int(time.time() * 1000) - 100_000 if is_live else START
    site.produce([*ticks(start, 100), *ticks(start + YEAR, wrong), *ticks(start + 10_000, 400)])
    with site.source() as source:
        assert has_read(source, 500 + wrong) == wrong
    site.produce(ticks(start + 50_000, 450))
    with site.source() as source:
        assert has_read(source, 450) == 0
    assert site.total("clicks") == 950


def test_the_rows_of_a_new_partition_are_not_late_because_an_old_one_was_read_first(new_site):
    from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

    site = new_site()
    admin, topic = AdminClient({"bootstrap.servers": site.brokers}), f"{site.name}.grown"
    admin.create_topics([NewTopic(topic, 1)])[topic].result(60)

    def produce(times, partition):
        for at_ms in times:
            site.kafka.produce(topic, json.dumps({"at_ms": at_ms}), "1", partition)
        assert site.kafka.flush(60) == 0

    produce(ticks(START, 100), 0)
    kafka = {"brokers": site.brokers, "protocol": "plaintext", "topic": topic}
    with site.source(kafka=kafka, event_time={"field": "at_ms", "idle_after": "1m"}) as source:
        has_read(source, 100)
        admin.create_partitions([NewPartitions(topic, 2)])[topic].result(60)
        until(lambda: len(site.kafka.list_topics(topic, 60).topics[topic].partitions) == 2)
        produce(ticks(START + 10_000, 100), 1)
        produce(ticks(START + 10_000, 100), 0)
        assert has_read(source, 300) == 0
    assert site.total("clicks") == 300


def test_a_source_that_has_followed_a_wrong_clock_waits_for_an_operator_and_loses_no_row(new_site):
    site = new_site()
    site.produce([*ticks(START, 100), *ticks(START + YEAR, 40)])
    with site.source() as source:
        has_read(source, 140)
        site.produce(ticks(START + 10_000, 850))
        until(lambda: f"has followed a wrong clock from {START + 9000} to" in (source.status()["reason"] or ""))
        assert (source.status()["state"], source.status()["late"]) == ("retrying", 0)
        site.producer("set-watermark", f"kafka/in/{site.name}", str(START + 9000))
        assert (has_read(source, 990), source.status()["state"]) == (0, "running")
    assert site.total("clicks") == 990


def test_bursts_after_an_idle_spell_are_not_late(new_site):
    site = new_site()
    with site.source() as source:
        for burst in range(3):
            until(lambda: len(source.status().get("idle_partitions", [])) == PARTITIONS)
            source.send_signal(signal.SIGSTOP)
            site.produce(ticks(START + burst * 400_000, 4000), PARTITIONS)
            source.send_signal(signal.SIGCONT)
            assert has_read(source, 4000 * (burst + 1)) == 0
    assert site.total("clicks") == 12_000


def test_a_second_source_is_refused_and_an_operator_sets_the_watermark_back_or_hands_it_over(new_site):
    site = new_site()
    site.produce(ticks(START, 100))
    with site.source() as source:
        has_read(source, 100)
        with site.source("second") as second:
            assert f"belongs to producer kafka/in/{site.name}" in second.last_words()
        with pytest.raises(rf.RefusedError, match="belongs to producer"):
            site.cluster.tell_table(site.name, "Click", pd.DataFrame({"key": [1], "at_ms": [START]}), time="at_ms")
        with pytest.raises(rf.RefusedError, match="a history must come before its source"):
            site.warm(ticks(START, 10), until=START + 1000)
        assert (site.total("clicks"), site.total("sessions")) == (100, 0)

        site.produce([START + 86_400_000])
        until(lambda: source.status()["watermark_ms"] == START + 86_400_000)
        site.producer("set-watermark", f"kafka/in/{site.name}", str(START + 9000))
        until(lambda: source.status()["watermark_ms"] == START + 9000)
        site.produce(ticks(START + 10_000, 100))
        assert (has_read(source, 201), site.total("clicks")) == (0, 201)
        site.producer("hand-over", f"kafka/second/{site.name}")
        assert "belongs to producer kafka/second" in source.last_words()
    with site.source("second", start="latest") as second:
        until(lambda: second.status()["watermark_ms"] == START + 19_000)


def test_a_new_handler_gets_the_watermark_without_a_restart_or_a_further_row(new_site):
    site = new_site("")
    site.produce([*ticks(START, KEYS), START + 50_000])
    with site.source() as source:
        has_read(source, KEYS + 1)
        site.deploy(HANDLER)
        until(lambda: site.total("sessions") == KEYS - 1)
        site.produce([START + 50_001, START + 90_000])
        until(lambda: site.total("sessions") == KEYS)


def test_a_source_skips_the_history_or_refuses(new_site):
    site = new_site()
    site.produce(ticks(START, 400), PARTITIONS)
    site.warm(ticks(START, 200))
    with site.source(event_time=None) as source:
        assert "set `event_time` to skip those" in source.last_words()
    with site.source() as source:
        until(lambda: "with `until`" in (source.status()["reason"] or ""))
        site.warm(ticks(START, 200), until=START + 20_000)
        assert has_read(source, 200) == 0
    assert site.total("clicks") == 400


def test_rows_behind_a_short_history_are_late_and_the_list_shows_offsets(new_site):
    site = new_site()
    site.produce(ticks(START, 300))
    with pytest.warns(UserWarning, match="ends 10 s before `until`"):
        site.warm(ticks(START, 100), until=START + 20_000)
    with site.source() as source:
        assert (has_read(source, 200), source.status()["counts"]["loaded_earlier"]) == (100, 100)
    listed = subprocess.check_output([BINARY, "--deadline=1m", "producer", "list", site.name], text=True)
    assert [line.split()[2:] for line in listed.splitlines()[1:3]] == [["0", "300", "300"], ["1", "0", "0"]]


@pytest.mark.parametrize(("deleted", "cause"), [(100, "no row is left"), (60, "begins too late"), (40, None)])
def test_retention_before_a_take_over_is_an_error_unless_the_history_covers_it(new_site, deleted, cause):
    from confluent_kafka import TopicPartition
    from confluent_kafka.admin import AdminClient

    site = new_site()
    site.produce(ticks(START, 400), PARTITIONS)
    site.warm(ticks(START, 200), until=START + 20_000)
    admin = AdminClient({"bootstrap.servers": site.brokers})
    for deletion in admin.delete_records([TopicPartition(site.name, 2, deleted)]).values():
        deletion.result()
    for _ in range(2 if cause else 0):
        with site.source() as source:
            assert cause in source.last_words()
    with site.source(when_expired=cause and "skip") as source:
        until(lambda: source.status()["lag"] == 0)
    assert site.total("clicks") == 450 - max(deleted, 50)


UNITS = """
@rf.message
class Click:
    at_ms: int
    seen: datetime

@rf.actor("NAME")
class Visitor:
    at_ms: int
    seen: datetime | None = None

    def on_click(self, m: Click):
        self.at_ms, self.seen = m.at_ms, m.seen
"""


def test_the_units_of_a_source_convert_its_fields_and_its_event_time(new_site):
    site = new_site()
    site.cluster.deploy(load(UNITS.replace("NAME", site.name), datetime=datetime)["Visitor"], reset=True)
    # Only as microseconds are the third row's 5 ms within the lateness, and the fourth's 5 s beyond it.
    for key, ms in enumerate([0, 10_000, 9_995, 5_000]):
        record = {"created": (START + ms) * 1000 + 999, "seen": 86_400.5}
        site.kafka.produce(site.name, json.dumps(record), str(key), 0)
    assert site.kafka.flush(60) == 0
    event_time = {"field": "at_ms", "idle_after": "1s", "lateness": "1s"}
    options = {"columns": {"at_ms": "created"}, "units": {"created": "us", "seen": "s"}, "event_time": event_time}
    with site.source(**options) as source:
        assert has_read(source, 4) == 1
    rows = site.cluster.export(site.name).to_pandas().sort_values("key")
    assert (rows.at_ms - START).tolist() == [0, 10_000, 9_995]
    assert site.cluster.state(site.name, 0)["seen"].replace(tzinfo=None) == datetime(1970, 1, 2, 0, 0, 0, 500_000)
