#!/usr/bin/env bash
# Stands in for the `ringfleet` beside it, as `bench features --executable`. It gives the node nK the K-th three cores, counted from
# the last core that it may use, so that four nodes have four times the cores of one.
set -euo pipefail
ringfleet="$(dirname "${BASH_SOURCE[0]}")/ringfleet"
[[ "$*" =~ ^node\ --identity\ [^\ ]*/n([0-9]+)\  ]] || exec "$ringfleet" "$@"
cores=$(python3 -c 'import os, sys
cores = sorted(os.sched_getaffinity(0), reverse=True)[3 * int(sys.argv[1]) - 3:][:3]
print(*cores, sep=",") if len(cores) == 3 else sys.exit("each node needs three cores of its own")' "${BASH_REMATCH[1]}")
exec taskset --cpu-list "$cores" "$ringfleet" "$@"
