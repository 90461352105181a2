"""A program against the package of 3a53b0fc, on the cluster that it left behind there."""

import contextlib
import json
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import ringfleet as rf
from conftest import ctl

ARCHIVE = Path(__file__).parents[3] / "tests/fixtures/3a53b0fc/cluster.tar.gz"
# The addresses that the cluster remembers. It may dial them, and must reach nobody else there.
OLD_PORTS = (14316, 14318, 14320, 14322)


def side_of(key, given):
    """The `Side` of the archive's type has BUY = 1 and SELL = 2. Without `given`, this sends nothing."""
    with rf.connect(timeout=60) as cluster:
        if given is not None:
            cluster.tell("till", key, "Sale", {"at_ms": 1_767_235_600_000, "cents": 1, "shop": 1, "side": given})
            cluster.flush()
        return cluster.state("till", key)["side"]


def test_warming_and_deploying_again_change_no_answer_of_a_released_cluster(tmp_path, monkeypatch):
    folder = tmp_path / "dev"
    place = f"--dir={folder}"
    monkeypatch.setenv("RINGFLEET_CONFIG", os.fspath(tmp_path / "config.yaml"))
    with contextlib.ExitStack() as stack:
        for port in OLD_PORTS:
            stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", port))
        # The archive has no certificates, so its data takes the place of a new cluster's.
        ctl("dev", "up", place, "--coordinators=3", "--nodes=1", "--workers=1", "--devices=cpu", "--lease-ms=30000")
        stack.callback(ctl, "dev", "down", place)
        ctl("dev", "down", place, "--keep-data")
        for data in ("c1/data", "c2/data", "c3/data", "store"):
            shutil.rmtree(folder / data)
        subprocess.run(["tar", "-xzf", ARCHIVE, "-C", folder], check=True)
        expected = json.loads((folder / "expected.json").read_text())["answers"]
        ctl("dev", "up", place)
        # The released package has no values of its enum, so it takes positions until it is deployed again.
        assert side_of("early", 1) == "SELL"
        printed = subprocess.run([sys.executable, folder / "till.py", "observe"], check=True, stdout=subprocess.PIPE)
        assert [side_of("early", None), side_of("late", 1), side_of("late", 2)] == ["SELL", "BUY", "SELL"]
    assert [json.loads(line) for line in printed.stdout.splitlines()] == [expected, expected]
