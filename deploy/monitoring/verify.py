#!/usr/bin/env python3
"""Checks that a Prometheus has data for every dashboard query and for every series that an alert reads."""

import argparse
import json
import math
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import urlopen

FILES = Path(__file__).parent / "../helm/ringfleet/files"
VARIABLES = {"$instance": ".+", "$set": ".+", "$connector": ".+", "$__rate_interval": "5m", "$__range": "1h"}


def expressions() -> Iterator[str]:
    for path in FILES.glob("dashboards/*.json"):
        board = json.loads(path.read_text())
        for panel in board["panels"]:
            yield from (target["expr"] for target in panel["targets"])
        for variable in board["templating"]["list"]:
            if match := re.fullmatch(r"label_values\((.+), \w+\)", variable["query"]):
                yield match[1]
    # A healthy cluster fires no alert, so only their selectors can return data.
    yield from re.findall(r"\w+\{job=[^}]*\}", (FILES / "alerts.yaml").read_text().replace('"ringfleet"', '"$job"'))


def problem(url: str, expression: str) -> str | None:
    try:
        with urlopen(f"{url}/api/v1/query?{urlencode({'query': expression})}", timeout=30) as response:
            result = json.load(response)["data"]["result"]
    except HTTPError as error:
        return error.read().decode()
    return None if any(math.isfinite(float(series["value"][1])) for series in result) else "no data"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url", help="such as http://127.0.0.1:9090")
    parser.add_argument("--job", default="ringfleet")
    parser.add_argument("--gateway", action="store_true", help="also check the queries about gateways")
    parser.add_argument("--connectors", action="store_true", help="also check the queries about connectors")
    parser.add_argument("--tenants", action="store_true", help="also check the queries about tenants with quotas and rate limits")
    parser.add_argument("--packages", action="store_true", help="also check the queries about uploaded actor types")
    parser.add_argument("--gpus", action="store_true", help="also check the queries about GPUs")
    args = parser.parse_args()
    values = VARIABLES | {"$job": args.job}
    optional = {
        "ringfleet_gateway_": args.gateway,
        "ringfleet_connector_": args.connectors,
        "_tenant_": args.tenants,
        "ringfleet_type_": args.packages,
        "ringfleet_gpu_": args.gpus,
        "ringfleet_profile_copy_": args.gpus,
        # Only a GPU in safe mode has this series.
        "ringfleet_gpu_safe_mode_info": False,
        # Only a source has these.
        "ringfleet_connector_rows_": False,
        "ringfleet_connector_dropping_": False,
        # Only a source with routes has this one.
        "ringfleet_connector_routed_": False,
        # Only a source with event time has this one.
        "ringfleet_connector_watermark_": False,
    }
    wanted = (text for text in expressions() if all(is_on or name not in text for name, is_on in optional.items()))
    queries = sorted({re.sub(r"\$\w+", lambda name: values[name[0]], text) for text in wanted})
    try:
        problems = [f"{cause}: {query}" for query in queries if (cause := problem(args.url.rstrip("/"), query))]
    except (OSError, ValueError) as error:
        parser.error(f"cannot query {args.url}: {error}")
    print(*problems, f"{len(queries) - len(problems)} of {len(queries)} queries returned data", sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
