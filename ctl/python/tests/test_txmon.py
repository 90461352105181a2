"""`examples/txmon.py` against the Rust one."""

import asyncio
import dataclasses
import json
import os
import subprocess

import ledger
import pandas as pd
import pytest
import ringfleet as rf
from oracle import load

BINARY = os.environ["RINGFLEET_BINARY"]
SETTINGS = {"durability": "journal", "shards": 8}
RULE = "within.count > rules.velocity_count"
STRICTER = 5


async def run(local, postings, is_python, kills):
    """Half-way, the Python actors get new code for a rule, and the Rust ones a table that says the same."""
    names = load(ledger.EXAMPLE.read_text())
    accounts, cases = (f"txmon.{'py' if is_python else 'v2'}.{it}" for it in ("account", "case"))
    async with await rf.aio.connect("dev", config=local.config, timeout=600) as cluster:

        async def put_rules(**changes):
            await cluster.put_table("txmon.rules", pd.DataFrame([dataclasses.asdict(names["Rules"](**changes))]))

        async def change():
            # An alert names the version of the table, so both get a new one. The new code must not read this number.
            await put_rules(velocity_count=1000 if is_python else STRICTER)
            if is_python:
                edited = load(ledger.EXAMPLE.read_text().replace(RULE, f"within.count > {STRICTER}"))
                assert await cluster.deploy(edited["Account"]) == 2

        async def kill():
            if kills:
                local.kill("n2")
                # It ends when the lease has, and the other node has recovered the sets.
                await ledger.ask_all(cluster, accounts, "AccountAsked", [(key, {}) for key in range(64)])

        for name, cls in ((cases, names["Case"]), (accounts, names["Account"])):
            if is_python:
                await cluster.deploy(cls, **SETTINGS)
            else:
                local.apply(name, {"type": name, **SETTINGS})
        await put_rules()
        await cluster.put_table("txmon.model", ledger.MODEL)
        days = postings.time_ms.floordiv(ledger.DAY_MS).nunique()
        await ledger.stream(cluster, accounts, postings, {days // 2: change, 3 * days // 4: kill})
        return await ledger.alerts(cluster, accounts, cases)


def test_the_same_alerts_through_a_killed_node_and_a_changed_rule():
    postings, found = ledger.postings(BINARY), []
    for is_python in (False, True):
        with rf.LocalCluster(nodes=2, workers=1, devices="cpu", binary=BINARY, lease_ms=10_000) as local:
            found.append(asyncio.run(run(local, postings, is_python, kills=is_python)))
    alerts = pd.DataFrame(
        found[0], columns=["account", "cents", "first", "last", "rules", "model", "score", "count", "rule"]
    )
    print(f"{len(postings)} transactions: {alerts.rule.value_counts().to_dict()}")
    assert alerts.rule.nunique() == 8
    assert ((alerts.rule == "Velocity") & (alerts.rules == 2) & (alerts["count"] == STRICTER + 1)).any()
    assert found[0] == found[1]


@pytest.mark.skipif("RINGFLEET_REQUIRE_GPU" not in os.environ, reason="needs a GPU, or tests/device/emulated.sh")
def test_the_same_alerts_on_a_gpu():
    postings, found = ledger.postings(BINARY), []
    postings = postings[postings.time_ms < postings.time_ms.min() + 6 * ledger.DAY_MS]
    for devices in ("cpu", "gpu:0"):
        with rf.LocalCluster(workers=1, devices=devices, binary=BINARY) as local:
            found.append(asyncio.run(run(local, postings, is_python=devices != "cpu", kills=False)))
    print(f"{len(postings)} transactions: {len(found[0])} alerts")
    assert found[0] and found[0] == found[1]


@pytest.mark.skipif("RINGFLEET_REQUIRE_NVRTC" not in os.environ, reason="needs NVRTC")
def test_it_compiles_for_every_architecture(tmp_path):
    names = load(ledger.EXAMPLE.read_text())
    for name in ("Account", "Case"):
        (tmp_path / f"{name}.rfpk").write_bytes(rf.build(names[name]))
    command = [
        BINARY,
        "-o",
        "json",
        "check",
        *map(str, tmp_path.iterdir()),
        "--arch",
        "sm_80,sm_86,sm_89,sm_90,sm_100,sm_120",
    ]
    assert len(json.loads(subprocess.check_output(command))["types"]) == 12
