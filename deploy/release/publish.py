#!/usr/bin/env python3
"""Publishes a workspace's crates one by one: publish.py [OPTION OF `cargo publish`...].

It skips what the registry has, so it can be run again after any failure, and waits as long as a rate limit asks.
"""

import graphlib
import json
import re
import subprocess
import sys
import time
from email.utils import parsedate_to_datetime

PUBLISHED = re.compile(r"already exists on|is already uploaded")
LIMITED = re.compile(r"status 429|got 429")
RETRY_AFTER = re.compile(r"try again after (\w+, \d+ \w+ \d+ [\d:]+ GMT)")
# crates.io takes one new crate in ten minutes.
DEFAULT_WAIT_S = 600
ATTEMPTS = 10


def crates() -> list[str]:
    """Those that may be published, each after its dependencies."""
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version", "1"]))
    members = {it["name"]: it for it in metadata["packages"] if it["publish"] != []}
    # Cargo leaves out a dev-dependency that has no version.
    needs = {
        name: sorted(it["name"] for it in crate["dependencies"] if it["name"] in members and it["req"] != "*")
        for name, crate in members.items()
    }
    return list(graphlib.TopologicalSorter(needs).static_order())


def wait_s(refusal: str) -> float:
    named = RETRY_AFTER.search(refusal)
    return max(parsedate_to_datetime(named[1]).timestamp() - time.time(), 0) + 1 if named else DEFAULT_WAIT_S


def publish(crate: str, options: list[str]) -> None:
    for _ in range(ATTEMPTS):
        command = ["cargo", "publish", "--color", "never", "--package", crate, *options]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode == 0 or PUBLISHED.search(done.stderr):
            print(f"{crate}: {'published' if done.returncode == 0 else 'is published already'}", flush=True)
            return
        if not LIMITED.search(done.stderr):
            break
        seconds = wait_s(done.stderr)
        print(f"{crate}: waiting {seconds:.0f} s for the rate limit", flush=True)
        time.sleep(seconds)
    sys.exit(f"{done.stderr}\nerror: {crate} is not published; run this again to go on")


if __name__ == "__main__":
    for name in crates():
        publish(name, sys.argv[1:])
