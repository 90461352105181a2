"""`Features.skew`: each cause is provoked in a cluster, and found where it is and nowhere else."""

import itertools

import pandas as pd
import pytest
import ringfleet as rf

NUMBERS = itertools.count()
START = pd.Timestamp("2026-01-01")
COLUMNS = {"card": str, "cents": float}


def rows(*events):
    """Each is a minute, a card and an amount."""
    frame = pd.DataFrame(events, columns=["at", "card", "cents"])
    return frame.assign(at=START + pd.to_timedelta(frame["at"], unit="min"))


PAID = rows((1, "a", 1), (2, "b", 2), (3, "a", 4), (4, "a", 8), (5, "b", None), (200, "a", 16))


@pytest.fixture(scope="module")
def admin():
    with rf.connect("dev", timeout=120) as connection:
        yield connection


@pytest.fixture
def features():
    found = rf.Features(f"skew{next(NUMBERS)}")
    found.stream("paid", time="at", schema=COLUMNS)
    return found


def hourly(features, stream="paid", **options):
    return features.streams[stream].groupby("card").rolling("1h", **options).sum("cents")


def log_of(features, admin, *sent):
    """Sends frames of payments, and pairs of another stream and its rows."""
    live = features.deploy(admin, log=True, shards=1)
    for it in sent:
        live.send(*it) if isinstance(it, tuple) else live.ask_table(it)
    return live.log()


def found(skew):
    """Also checks the summary against the differences."""
    differences, summary = skew.differences.to_pandas(), skew.summary.to_pandas().set_index("feature")
    causes = summary[["late", "order", "overflow", "pending", "data"]].stack()
    assert causes[causes > 0].to_dict() == differences.groupby(["feature", "cause"]).size().to_dict()
    assert summary.differing.sum() == len(differences)
    return list(differences[["feature", "history_row", "cause"]].itertuples(index=False, name=None))


def test_events_in_order_have_no_skew_and_other_data_is_named(features, admin, tmp_path):
    features["sum"] = hourly(features)
    features["before"] = features.answered.groupby("card").latest("at")
    features["twice"] = lambda cents: 2 * cents
    log = log_of(features, admin, PAID)
    log.to_pandas().to_parquet(tmp_path / "log.parquet")
    PAID[::-1].rename(columns={"card": "pan"}).to_csv(tmp_path / "paid.csv")
    from_files = features.skew(tmp_path / "log.parquet", rf.Input(tmp_path / "paid.csv", columns={"card": "pan"}))
    for skew in (features.skew(log, PAID), from_files):
        assert repr(skew) == "<ringfleet.Skew: 0 of 18 values differ; 0 served events are not in the history>"

    corrected = PAID.assign(cents=PAID.cents.replace(4, 4.5))
    skew = features.skew(log, corrected)
    assert found(skew) == [("sum", 2, "data"), ("sum", 3, "data"), ("twice", 2, "data")]
    assert skew.summary.to_pandas().largest.tolist() == [0.5, 0, 1]
    assert found(features.skew(log, corrected, tolerance=0.2)) == []

    with pytest.raises(rf.InvalidError, match="no column such as 'sum.rows'"):
        features.skew(log.to_pandas()[["at", *COLUMNS, *features.names]], PAID)
    with pytest.raises(rf.InvalidError, match="none of the 6 served events is in the history of 'paid'"):
        features.skew(log, PAID.assign(card="c"))
    with pytest.raises(rf.InvalidError, match="no served rows"):
        features.skew(log.to_pandas()[:0], PAID)


def test_a_late_row_is_found_in_what_has_missed_it_and_in_what_is_derived_from_that(features, admin):
    refunds = features.stream("refunds", time="at", schema=COLUMNS)
    features["sum"], features["refunded"] = hourly(features), hourly(features, "refunds")
    features["last_refunded"] = refunds.groupby("card").latest("card")
    features["net"] = lambda row: row.sum - row.refunded
    refunded = rows((2, "a", 0.5))
    log = log_of(features, admin, PAID[:3], (refunds, refunded), PAID[3:])
    skew = features.skew(log, {"paid": PAID, refunds: refunded})
    assert found(skew) == [("refunded", 2, "late"), ("last_refunded", 2, "late"), ("net", 2, "late")]
    first = skew.differences.to_pandas().iloc[0]
    assert (first.time, first.served_row, first.served, first.backfilled) == (PAID["at"][2], 2, 0, 0.5)


def test_a_late_row_is_found_although_later_ones_make_up_the_count(features, admin):
    features["sum"] = hourly(features)
    log = log_of(features, admin, PAID.loc[[3, 2, 0]])
    assert found(features.skew(log, PAID)) == [("sum", 3, "late"), ("sum", 2, "late")]


def test_the_order_of_arrival_is_found_in_ties_buckets_and_a_past_that_has_expired(features, admin):
    features["sum"], features["bucketed"] = hourly(features), hourly(features, step="10m")
    paid = rows((1, "tie", 1), (1, "tie", 2), (1, "bucket", 1), (2, "bucket", 2), (1, "old", 1), (900, "old", 2))
    differences = found(features.skew(log_of(features, admin, paid.loc[[1, 0, 3, 2, 5, 4]]), paid))
    assert {it[:2] for it in differences if it[2] == "order"} == {("sum", 0), *(("bucketed", it) for it in (0, 2, 4))}
    assert [it[1:] for it in differences if it[2] != "order"] == [(1, "late"), (3, "late")] * 2


def test_overflow_is_found_and_counted_also_where_both_sides_agree(features, admin):
    refunds = features.stream("refunds", time="at", schema=COLUMNS)
    features["small"], features["large"] = hourly(features, "refunds", capacity=4), hourly(features, "refunds")
    refunded = rows(*((minute, "a", minute**2) for minute in range(60, 70)))
    paid = rows((61, "a", 0), (61, "b", 0), (70, "a", 0))
    skew = features.skew(log_of(features, admin, (refunds, refunded), paid), {"paid": paid, refunds: refunded})
    assert found(skew) == [("small", 0, "overflow")]
    assert skew.summary.to_pandas().approximate.tolist() == [2, 0]


def test_an_event_that_was_sent_twice_is_unmatched_and_spoils_the_next(features, admin):
    features["sum"] = hourly(features)
    skew = features.skew(log_of(features, admin, PAID.loc[[0, 0, 1, 2]]), PAID)
    assert found(skew) == [("sum", 2, "data")]
    assert skew.unmatched.to_pandas()["sum"].tolist() == [2]


def test_a_feature_is_pending_before_it_is_deployed_and_until_it_has_its_history(features, admin):
    features["sum"] = hourly(features)
    log_of(features, admin, PAID[:1])
    features["most"] = features.answered.groupby("card").rolling("1d").max("cents")
    features["share"] = lambda row: row.sum / row.most
    with pytest.warns(UserWarning, match="missing until"):
        log_of(features, admin, PAID[1:2])
    live = features.deploy(admin, PAID[:2])
    live.ask_table(PAID[2:])
    assert found(features.skew(live.log(), PAID)) == [
        (name, row, "pending") for name in ("most", "share") for row in (0, 1)
    ]
