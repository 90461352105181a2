"""The binary, its gateway, and clients that are generated from the `.proto` file that it prints."""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

import grpc
import pytest
from pyarrow import flight

BINARY = os.environ["RINGFLEET_BINARY"]
PATIENCE = 60
# Everything here is on loopback.
for variable in [name for name in os.environ if name.lower().endswith("_proxy")]:
    del os.environ[variable]


def ctl(*arguments, stdin=""):
    command = [BINARY, "--deadline=1m", *arguments]
    return subprocess.run(command, input=stdin, text=True, check=True, stdout=subprocess.PIPE).stdout


with tempfile.TemporaryDirectory() as stubs:
    Path(stubs, "gateway.proto").write_text(ctl("gateway", "--print-proto"))
    protoc = [
        sys.executable,
        "-m",
        "grpc_tools.protoc",
        "-I.",
        "--python_out=.",
        "--grpc_python_out=.",
        "gateway.proto",
    ]
    subprocess.run(protoc, cwd=stubs, check=True)
    sys.path.insert(0, stubs)
    import gateway_pb2 as pb
    import gateway_pb2_grpc


def until(what, condition, patience=PATIENCE):
    deadline = time.monotonic() + patience
    while not condition():
        assert time.monotonic() < deadline, f"waiting for {what}"
        time.sleep(0.05)


@contextlib.contextmanager
def refused(status, words, code=None, executed="no"):
    with pytest.raises(grpc.RpcError) as caught:
        yield
    error = caught.value
    assert error.code().name == status and words in error.details(), error
    trailers = dict(error.trailing_metadata())
    assert trailers.get("ringfleet-executed") == executed, error
    assert code is None or trailers["ringfleet-code"] == code


def memo(number):
    return {"id": number, "text": "é\n", "urgent": True, "weight": 0.5, "wide": str(2**127 + 1), "tags": [7]}


class Gateway:
    def __init__(self, *flags):
        ports = ["--listen=127.0.0.1:0", "--grpc=127.0.0.1:0", "--http=127.0.0.1:0"]
        context = [] if "--context=dev" in flags else ["--context=dev-client"]
        command = [BINARY, "gateway", *context, "--deadline=1m", *ports, *flags]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self.http_url, self.health_url, self.url = (self.process.stdout.readline().split()[-1] for _ in range(3))
        self.address = self.url.split("://")[1]
        self.channel = grpc.insecure_channel(self.address)
        self.stub = gateway_pb2_grpc.GatewayStub(self.channel)

    def close(self):
        self.channel.close()
        self.process.kill()
        self.process.wait()
        self.process.stdout.close()

    def flight(self, **options):
        return flight.connect(self.url, **options)

    def metric(self, series):
        with urllib.request.urlopen(self.health_url + "/metrics") as page:
            lines = page.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(f"ringfleet_gateway_{series} "))

    def used(self, resource):
        return self.metric(f'slots_used{{resource="{resource}"}}')

    def state(self, name, key):
        return json.loads(self.stub.GetState(pb.GetStateRequest(set=name, key=str(key))).fields)

    def subscribe(self, topic="test.notebook", **request):
        events = self.stub.Subscribe(pb.SubscribeRequest(topic=topic, **request), timeout=3 * PATIENCE)
        assert next(events).WhichOneof("event") == "subscribed"
        return events

    def publish(self, name, numbers, key="1"):
        items = [{"key": key, "fields": json.dumps(memo(number))} for number in numbers]
        assert self.stub.TellBatch(pb.TellBatchRequest(set=name, message="Memo", items=items)).handled == len(items)
