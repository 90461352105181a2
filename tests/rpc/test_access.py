"""TLS, credentials and roles on the port for gRPC."""

import json
import subprocess

import grpc
import pyarrow as pa
import pytest
from pyarrow import flight
from support import BINARY, PATIENCE, gateway_pb2_grpc, pb, refused, until

CLIENT, VIEWER = "client-0123456789abcdefghij", "viewer-0123456789abcdefghij"
FLIGHT = "/arrow.flight.protocol.FlightService/"
READ = pb.AskRequest(set="counter", key="1", message="Read")


def bearer(token):
    return [("authorization", f"Bearer {token}")]


def write_tokens(folder, **roles):
    tokens = [{"name": role, "role": role, "token": token} for role, token in roles.items()]
    (folder / "new.yaml").write_text(json.dumps({"tokens": tokens}))
    (folder / "new.yaml").replace(folder / "tokens.yaml")


def self_signed(folder, name):
    subject = [
        "-subj",
        "/CN=test",
        "-addext",
        "subjectAltName=IP:127.0.0.1",
        "-keyout",
        f"{name}.key",
        "-out",
        f"{name}.crt",
    ]
    command = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", *subject]
    subprocess.run(command, cwd=folder, check=True, capture_output=True)


@pytest.fixture
def gateway(start, tmp_path):
    self_signed(tmp_path, "server")
    write_tokens(tmp_path, client=CLIENT, viewer=VIEWER)
    tls = [f"--tls-cert={tmp_path}/server.crt", f"--tls-key={tmp_path}/server.key"]
    gateway = start(*tls, f"--tokens={tmp_path}/tokens.yaml", "--client-certificates")
    gateway.roots = (tmp_path / "server.crt").read_bytes()
    return gateway


def connect(gateway, identity=None):
    files = [identity.with_suffix(suffix).read_bytes() for suffix in [".key", ".crt"]] if identity else []
    return grpc.secure_channel(gateway.address, grpc.ssl_channel_credentials(gateway.roots, *files))


def test_every_method_needs_credentials_and_a_viewer_sees_only_schemas(gateway):
    channel, methods = connect(gateway), pb.DESCRIPTOR.services_by_name["Gateway"].methods
    on_data = [f"/ringfleet.v1.Gateway/{method.name}" for method in methods] + [FLIGHT + "DoPut", FLIGHT + "DoGet"]
    on_schemas = [FLIGHT + name for name in ["GetFlightInfo", "GetSchema", "ListFlights"]]

    def call(method, metadata):
        return list(channel.unary_stream(method)(b"", metadata=metadata, timeout=PATIENCE))

    for method in on_data + on_schemas:
        for metadata, words in [([], "send `Authorization"), (bearer(CLIENT[1:]), "no valid bearer token")]:
            with refused("UNAUTHENTICATED", words, "unauthenticated"):
                call(method, metadata)
        with refused("PERMISSION_DENIED", "web pages"):
            call(method, [*bearer(CLIENT), ("origin", "https://example.com")])
    for method in on_data:
        with refused("PERMISSION_DENIED", "the role viewer", "forbidden"):
            call(method, bearer(VIEWER))
    for name in ["Handshake", "PollFlightInfo", "DoExchange", "DoAction", "ListActions"]:
        with refused("UNIMPLEMENTED", "no such method", executed=None):
            call(FLIGHT + name, bearer(CLIENT))
    assert call(FLIGHT + "ListFlights", bearer(VIEWER))
    assert gateway_pb2_grpc.GatewayStub(channel).Ask(READ, metadata=bearer(CLIENT)).message == "Count"


def test_a_certificate_of_the_cluster_gives_its_role(gateway, cluster, tmp_path):
    def ask(identity, metadata=None):
        return gateway_pb2_grpc.GatewayStub(connect(gateway, identity)).Ask(READ, metadata=metadata).message

    assert ask(cluster / "client/tls") == ask(cluster / "operator/tls") == "Count"
    for holder, words in [("viewer", "the role viewer"), ("n1", "not of a client")]:
        with refused("PERMISSION_DENIED", words):
            ask(cluster / holder / "tls")
    with refused("UNAUTHENTICATED", "no valid bearer token"):
        ask(cluster / "client/tls", bearer("wrong"))
    self_signed(tmp_path, "stranger")
    with pytest.raises(grpc.RpcError) as stranger:
        ask(tmp_path / "stranger")
    assert stranger.value.code().name in ["UNAVAILABLE", "UNAUTHENTICATED"]
    with refused("UNAVAILABLE", "", executed=None):
        gateway.stub.Ask(READ, metadata=bearer(CLIENT))


@pytest.mark.parametrize(("roles", "status"), [({}, "UNAUTHENTICATED"), ({"viewer": CLIENT}, "PERMISSION_DENIED")])
def test_streams_end_when_their_token_no_longer_allows_them(gateway, tmp_path, new_set, roles, status):
    name, stub = new_set(), gateway_pb2_grpc.GatewayStub(connect(gateway))
    events = stub.Subscribe(pb.SubscribeRequest(topic="test.notebook"), metadata=bearer(CLIENT), timeout=PATIENCE)
    next(events)
    client, table = gateway.flight(tls_root_certs=gateway.roots), pa.table({"key": [1], "amount": [1]})
    options = flight.FlightCallOptions(headers=[(b"authorization", f"Bearer {CLIENT}".encode())])
    to = flight.FlightDescriptor.for_path(name, "Add")
    (writer, _), (idler, _) = (client.do_put(to, table.schema, options) for _ in range(2))
    writer.write_table(table)
    idler.write_table(table)
    until("the first rows", lambda: gateway.metric('flight_rows_total{call="put"}') == 2)

    write_tokens(tmp_path, operator=VIEWER, **roles)
    with refused(status, "may no longer subscribe" if roles else "token"):
        next(events)
    with pytest.raises(flight.FlightError, match="the first 1 rows were sent"), writer:
        writer.write_table(table)
    with pytest.raises(flight.FlightError, match="the first 1 rows were sent"), idler:
        idler.write_batch(table.to_batches()[0].slice(0, 0))
    state = stub.GetState(pb.GetStateRequest(set=name, key="1"), metadata=bearer(VIEWER))
    assert json.loads(state.fields)["adds"] == 2


@pytest.mark.parametrize("flags", [["--tokens=absent"], ["--tls-cert=absent", "--tls-key=absent"]])
def test_another_address_than_loopback_needs_tls_and_credentials(flags, tmp_path):
    # The files are absent, so a gateway that skipped the check would not get as far as listening.
    command = [BINARY, "gateway", "--listen=127.0.0.1:0", "--grpc=0.0.0.0:0", *flags]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert ended.returncode == 2 and "0.0.0.0 is not a loopback address" in ended.stderr
