"""Deploys the README's actor and then an edit of it, with an empty kernel cache, and prints the seconds to each first answer."""

import argparse
import os
import sys
import tempfile
import time

import ringfleet as rf


@rf.message
class Pay:
    cents: int


@rf.message
class Total:
    cents: int


def original() -> type:
    @rf.actor("card")
    class Card:
        cents: int = 0

        def on_pay(self, m: Pay, ctx: rf.Ctx) -> None:
            self.cents += m.cents
            ctx.reply(Total(cents=self.cents))

    return Card


def with_a_fee() -> type:
    @rf.actor("card")
    class Card:
        cents: int = 0

        def on_pay(self, m: Pay, ctx: rf.Ctx) -> None:
            self.cents += m.cents + 10
            ctx.reply(Total(cents=self.cents))

    return Card


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the `ringfleet` command")
    parser.add_argument("--devices", default="gpu:0", help="as in `ringfleet node` (default: %(default)s)")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as cache:
        os.environ["XDG_CACHE_HOME"] = cache
        began = time.monotonic()
        with rf.LocalCluster(binary=arguments.binary, devices=arguments.devices) as local:
            cluster = local.connect(timeout=120)
            print(f"start of a cluster on {arguments.devices}: {time.monotonic() - began:.2f} s", flush=True)
            # The second total shows both the new code and the old state.
            for what, card, expected in [("the actor", original(), 250), ("an edit", with_a_fee(), 510)]:
                began = time.monotonic()
                cluster.deploy(card)
                total = cluster.ask("card", 7, "Pay", {"cents": 250})["cents"]
                if total != expected:
                    sys.exit(f"error: {what} answered {total} instead of {expected}")
                print(f"first answer of {what}: {time.monotonic() - began:.2f} s", flush=True)


if __name__ == "__main__":
    main()
