"""Arrow Flight, with pyarrow."""

import json
import random
import signal
from concurrent.futures import ThreadPoolExecutor, wait

import grpc
import numpy as np
import pyarrow as pa
import pytest
from pyarrow import flight
from support import PATIENCE, ctl, refused, until

path = flight.FlightDescriptor.for_path


def command(**fields):
    return flight.FlightDescriptor.for_command(json.dumps(fields))


def put(client, descriptor, table, options=None, **chunks):
    writer, results = client.do_put(descriptor, table.schema, options)
    with writer:
        writer.write_table(table, **chunks)
        writer.done_writing()
        result = results.read()
    return json.loads(result.to_pybytes())


def get(client, name):
    return client.do_get(flight.Ticket(name)).read_all().sort_by("key")


def adds(keys, amount=1):
    return pa.table({"key": keys, "amount": np.full(len(keys), amount)})


def test_what_is_put_comes_back_as_state(gateway, new_set):
    client, name = gateway.flight(), new_set()
    empty = get(client, name)
    assert (empty.num_rows, empty.column_names) == (0, ["key", "total", "adds"])
    generator = np.random.default_rng(1)
    keys, amounts = generator.integers(0, 60_000, 400_000), generator.integers(-(10**9), 10**9, 400_000)
    table = pa.table({"ignored": pa.nulls(len(keys)), "amount": amounts.astype("int32"), "key": keys})
    assert put(client, path(name, "Add"), table, max_chunksize=150_000) == {
        "handled": 400_000,
        "failed": 0,
        "failures": [],
    }
    assert put(client, path(name, "Add"), table.slice(0, 0))["handled"] == 0

    info = client.get_flight_info(path(name))
    states = client.do_get(info.endpoints[0].ticket).read_all()
    assert states.schema == info.schema == client.get_schema(path(name)).schema and len(states.to_batches()) > 1
    expected = table.group_by("key").aggregate([("amount", "sum"), ("amount", "count")]).sort_by("key")
    states = states.sort_by("key")
    for ours, theirs in [("key", "key"), ("total", "amount_sum"), ("adds", "amount_count")]:
        assert np.array_equal(states[ours], expected[theirs])
    assert [name.encode()] in [info.descriptor.path for info in client.list_flights()]
    assert gateway.metric('flight_rows_total{call="put"}') == 400_000
    assert gateway.metric('flight_rows_total{call="get"}') == len(states)
    assert gateway.metric('requests_total{code="ok",route="flight_put"}') == 2
    assert gateway.metric('requests_total{code="ok",route="flight_get"}') == 2


def test_text_keys_dictionaries_and_lists_keep_their_order(gateway, new_set):
    client, name = gateway.flight(), new_set("test.notebook", "key_type: text")
    users = ["zoë", "007", "a/b"]
    rows = [
        {"user": users[n % 3], "id": n, "text": f"é{n}", "urgent": True, "weight": 1.5, "wide": "1", "tags": [n]}
        for n in range(3000)
    ]
    table = pa.Table.from_pylist(rows)
    table = table.set_column(0, "user", table["user"].dictionary_encode())
    assert (
        put(client, command(set=name, message="Memo", key_column="user"), table, max_chunksize=700)["handled"] == 3000
    )
    last = [("007", "é2998"), ("a/b", "é2999"), ("zoë", "é2997")]
    assert get(client, name).to_pylist() == [{"key": key, "notes": 1000, "last": text} for key, text in last]


def test_a_bad_row_ends_an_upload_after_exactly_the_rows_before_it(gateway, new_set):
    client, name = gateway.flight(), new_set()
    table = pa.table({"key": [1] * 50_000, "amount": [1] * 40_000 + [None] + [1] * 9_999})
    with pytest.raises(pa.ArrowInvalid, match=r"row 40001, column `amount`.*the first 40000 rows were sent"):
        put(client, path(name, "Add"), table, max_chunksize=35_000)
    assert gateway.state(name, 1)["adds"] == 40_000
    assert gateway.metric('requests_total{code="bad_request",route="flight_put"}') == 1


def test_failed_handlers_fail_the_upload_and_not_the_other_rows(gateway, new_set):
    client, name = gateway.flight(), new_set(spec="key_type: text")
    with pytest.raises(flight.FlightInternalError, match="all 3 rows were sent, and 1 failed.*`ann`"):
        put(client, path(name, "Add"), adds(["ann", "ann", "bob"], 2**63 - 1))
    assert put(client, path(name, "Add"), adds(["bob"], -1)) == {"handled": 1, "failed": 0, "failures": []}
    assert gateway.state(name, "bob") == {"total": 2**63 - 2, "adds": 2}


def test_an_upload_into_a_set_that_skips_fails_as_a_load_does_if_over_half_of_its_rows_fault(gateway, new_set):
    client, name = gateway.flight(), new_set(spec="on_failure: skip")
    assert put(client, path(name, "Add"), adds([1, 1], 2**63 - 1)) == {"handled": 1, "failed": 1, "failures": []}
    with pytest.raises(flight.FlightInternalError, match="all 3 rows were sent, and 2 were skipped.*`.skipped`"):
        put(client, path(name, "Add"), adds([1, 1, 2]))
    assert gateway.state(name, 2) == {"total": 1, "adds": 1}


def test_bad_uploads_send_nothing(start, new_set):
    gateway, name = start("--max-flight-mib=2"), new_set()
    client, good, to = gateway.flight(), adds([1]), path(name, "Add")

    def with_list(length):
        return good.append_column("list", pa.ListArray.from_arrays([0, length], pa.nulls(length)))

    for descriptor, table, words in [
        (path(name), good, "the descriptor must be"),
        (command(set=name, message="Add", key="id"), good, "unknown field `key`"),
        (command(set=name, message="Add", key_form="hex"), good, "key_form must be"),
        (path("nothing", "Add"), good, "no set `nothing`"),
        (path(name, "Sub"), good, "it handles Add, Read"),
        (to, good.drop_columns("amount"), "`amount`"),
        (to, adds([1.5]), "row 1, column `key`"),
        (to, adds(np.arange(200_000)), "--max-flight-mib"),
        (to, with_list(3_000_000), "more than 2097152 values"),
        (to, with_list(2_000_000), "column `list` has lists of over"),
    ]:
        with pytest.raises(pa.ArrowException, match=words):
            put(client, descriptor, table)
    compressed = flight.FlightCallOptions(write_options=pa.ipc.IpcWriteOptions(compression="zstd"))
    with pytest.raises(pa.ArrowInvalid, match="compressed"):
        put(client, to, good, compressed)
    for ticket, words in [("nothing", "no set `nothing`"), (b"\xff", "a ticket is the name of a set")]:
        with pytest.raises(pa.ArrowException, match=words):
            get(client, ticket)
    with pytest.raises(pa.ArrowNotImplementedError):
        client.list_actions()
    assert get(client, name).num_rows == 0
    until("the slots", lambda: gateway.used("requests") == 0)


def test_dictionary_deltas_do_not_grow_without_bound(start, new_set):
    gateway, name = start("--max-flight-mib=1"), new_set()
    words = pa.array([f"{number:0100}" for number in range(20_000)])
    columns = [pa.DictionaryArray.from_arrays([0], words[:end]) for end in range(4000, 20_001, 4000)]
    table = pa.concat_tables(adds([1]).append_column("word", column) for column in columns)
    deltas = flight.FlightCallOptions(write_options=pa.ipc.IpcWriteOptions(emit_dictionary_deltas=True))
    with pytest.raises(pa.ArrowException, match="dictionaries have more than 1048576 bytes.*first 2 rows"):
        put(gateway.flight(), path(name, "Add"), table, deltas)
    assert put(gateway.flight(), path(name, "Add"), table.slice(0, 2))["handled"] == 2


def field(number, data):
    """A protobuf field of up to 16,383 bytes."""
    return bytes([*([number << 3 | 2] if number < 16 else [0xC2, 0x3E]), len(data) & 127 | 128, len(data) >> 7]) + data


def raw_upload(name, table):
    """The descriptor, and the header and body of each message."""
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, table.schema) as writer:
        writer.write_table(table)
    messages = pa.ipc.MessageReader.open_stream(sink.getvalue())
    descriptor = field(1, b"\x08\x01" + field(3, name.encode()) + field(3, b"Add"))
    return descriptor, [[bytearray(it.metadata.to_pybytes()), bytearray(it.body.to_pybytes())] for it in messages]


def send_raw(gateway, descriptor, messages):
    do_put = gateway.channel.stream_stream("/arrow.flight.protocol.FlightService/DoPut")
    encoded = [field(2, bytes(header)) + field(1000, bytes(body)) for header, body in messages]
    return list(do_put(iter([descriptor, *encoded]), timeout=PATIENCE))


def test_damaged_arrow_gets_an_error_of_the_gateway(gateway, new_set):
    name, generator, refusals = new_set(), random.Random(1), 0
    table = pa.table({"key": pa.array(["a", "b"]).dictionary_encode(), "amount": [1, 2], "more": [[{"x": 1.0}], []]})
    descriptor, messages = raw_upload(name, table)
    assert b'"handled":2' in send_raw(gateway, descriptor, messages)[0]
    with refused("INVALID_ARGUMENT", "one schema", executed="partly"):
        send_raw(gateway, descriptor, messages + messages)
    for _ in range(600):
        _, messages = raw_upload(name, table)
        part = generator.choice([part for message in messages for part in message if part])
        part[generator.randrange(len(part))] = generator.choice([0, 1, 127, 128, 255, generator.randrange(256)])
        try:
            send_raw(gateway, descriptor, messages)
        except grpc.RpcError as error:
            assert dict(error.trailing_metadata()).get("ringfleet-code") in [
                "bad_request",
                "too_large",
                "handler_failed",
            ]
            refusals += 1
    assert 100 < refusals < 600


def test_a_cluster_that_stands_still_slows_an_upload_and_loses_none_of_it(gateway, new_set, stopped_nodes):
    name, table = new_set(), adds(np.arange(100_000) % 100)
    writer, _ = gateway.flight().do_put(path(name, "Add"), table.schema)
    writer.write_table(table)
    until("the first rows", lambda: gateway.metric('flight_rows_total{call="put"}') == 100_000)
    with ThreadPoolExecutor() as pool:
        with stopped_nodes():
            writing = pool.submit(lambda: [writer.write_table(table) for _ in range(19)])
            assert not wait([writing], timeout=3).done
            assert gateway.metric('flight_rows_total{call="put"}') <= 100_000 + 262_144
        writing.result()
    writer.close()
    assert get(gateway.flight(), name)["adds"].to_pylist() == [20_000] * 100


def test_a_shutdown_lets_an_upload_finish_or_says_where_it_ended(start, new_set):
    gateway, name, table = start(), new_set(), adds([1, 1, 1])
    client = gateway.flight()
    (finishing, _), (lingering, _) = (client.do_put(path(name, "Add"), table.schema) for _ in range(2))
    finishing.write_table(table)
    lingering.write_table(table)
    until("both uploads", lambda: gateway.metric('flight_rows_total{call="put"}') == 6)
    gateway.process.send_signal(signal.SIGTERM)
    until("the shutdown", lambda: gateway.metric("ready") == 0)
    finishing.write_table(table)
    finishing.close()
    assert gateway.process.wait(PATIENCE) == 0
    with pytest.raises(pa.ArrowException, match="stopping; the first 3 rows were sent") as caught:
        lingering.close()
    assert not isinstance(caught.value, flight.FlightUnavailableError)
    assert start().state(name, 1)["adds"] == 9


def test_the_benchmark_checks_its_counts_and_reports_both_sides():
    report = json.loads(ctl("bench", "flight", "--actors=5000", "--passes=2", "--rounds=1", "-o=json"))
    [tell, put, export, get] = report["rows"]
    assert [put["operation"], get["operation"]] == ["Flight DoPut", "Flight DoGet"]
    for row, baseline in [(put, tell), (get, export)]:
        assert row["times_baseline"] == pytest.approx(row["rows_per_second"] / baseline["rows_per_second"])
