#!/usr/bin/env bash
# Counts, with callgrind, the instructions that the agent's loop and its pump spend on a tell, for several lengths of runs.
# Usage: tests/run-cost.sh BINARY [FIRST_PORT]. The binary is a release build with symbols.
# Valgrind 3.19 crashes on Linux 6.4 and later, unless prctl(PR_GET_AUXV) is made to fail.
set -euo pipefail
binary=$(realpath "$1") port=${2:-21600}
folder=$(mktemp -d)
cd "$folder"
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null; wait 2>/dev/null; rm -r "$folder"' EXIT

addr() { echo "127.0.0.1:$((port + $1))"; }
page() { curl -fsS --noproxy '*' "http://$(addr "$1")/$2"; }
ready() { for _ in {1..300}; do page "$1" readyz >/dev/null 2>&1 && return; sleep 0.2; done; return 1; }
runs() { page 2 metrics | awk '$1 == "ringfleet_agent_runs_total{from=\"link\"}" {print $2}'; }

"$binary" ca create test 2>/dev/null
for who in coordinator:c1 node:n2 operator:me; do "$binary" ca issue "${who%:*}" "${who#*:}" 2>/dev/null; done
export RINGFLEET_CONFIG=$folder/config.yaml
cat >config.yaml <<END
currentContext: test
contexts: [{name: test, cluster: test, credentials: me}]
clusters: [{name: test, coordinators: ["$(addr 1)"], ca: ca/ca.crt}]
credentials: [{name: me, certificate: me/tls.crt, key: me/tls.key}]
END
"$binary" coordinator --identity c1 --data c1/data --listen "$(addr 1)" --http "$(addr 1)" --peers "c1=$(addr 1)" --lease-ms 30000 2>c1.log &
pids+=($!)
ready 1
# A CPU device in the agent's process is pumped within the agent's turn.
valgrind --tool=callgrind --fair-sched=yes --toggle-collect='*agent::Agent*::turn' --callgrind-out-file=counts \
    "$binary" node --identity n2 --state n2/state --listen "$(addr 2)" --http "$(addr 2)" --devices cpu:1 --store none --coordinators "$(addr 1)" 2>n2.log &
pids+=($!)
ready 2

rows=500000 dump=0
{ echo key,amount; seq "$rows" | awk '{print ($1 * 7919) % 65536 ",1"}'; } >rows.csv
echo "shards tells_per_run instructions_per_tell instructions_per_run"
for shards in 1024 256 64 16 4; do
    echo "{apiVersion: ringfleet.io/v1alpha1, kind: ActorSet, metadata: {name: s$shards}, spec: {type: counter, shards: $shards}}" >set.yaml
    "$binary" apply -f set.yaml --deadline 2m >/dev/null 2>&1
    before=$(runs)
    callgrind_control --zero "${pids[1]}" >/dev/null 2>&1
    "$binary" load "s$shards" Add rows.csv --deadline 2m >/dev/null 2>&1
    callgrind_control --dump "${pids[1]}" >/dev/null 2>&1
    dump=$((dump + 1))
    sleep 1
    awk -v shards="$shards" -v rows="$rows" -v runs=$(($(runs) - before)) \
        '$1 == "totals:" {printf "%d %.0f %.1f %.0f\n", shards, rows / runs, $2 / rows, $2 / runs}' "counts.$dump"
    "$binary" delete "s$shards" --deadline 2m >/dev/null 2>&1
done
