# shellcheck shell=bash
# A cluster on loopback that uses every stored format, for upgrade-features.sh and fixtures/record.sh.
# The caller sets `port`, the first of the ports, and `coordinators`, their number. Sourcing this enters a new folder.
: "${port:?}" "${coordinators:?}"
data=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../kernels/actors/data")
fixtures=$(realpath "$(dirname "${BASH_SOURCE[0]}")/fixtures")
folder=$(mktemp -d)
cd "$folder" || exit
export RINGFLEET_CONFIG=$folder/config.yaml RINGFLEET_STORE=$folder/store RINGFLEET_STORE_KEYS=$folder/keys
unset RINGFLEET_CONTEXT
declare -A pids
finish() {
    local status=$?
    kill -9 "${pids[@]}" 2>/dev/null || true
    wait 2>/dev/null
    if ((status == 0)); then rm -r "$folder"; else echo "FAILED; logs are in $folder"; fi
}
trap finish EXIT

retry() {
    for _ in {1..300}; do "$@" >/dev/null 2>&1 && return; sleep 0.2; done
    "$@"
}
# addr NAME: coordinators c1 to c3 and nodes n1 to n3 have a port each.
addr() { if [[ $1 == c* ]]; then echo "127.0.0.1:$((port + ${1#c}))"; else echo "127.0.0.1:$((port + 3 + ${1#n}))"; fi; }
ready() { retry curl -fsS --noproxy '*' "http://$(addr "$1")/readyz"; }
# metric NAME METRIC: prints the value of a metric without labels.
metric() { curl -fsS --noproxy '*' "http://$(addr "$1")/metrics" | sed -n "s/^$2 //p"; }
# stop NAME SIGNAL
stop() {
    kill "-$2" "${pids[$1]}"
    wait "${pids[$1]}" 2>/dev/null || [[ $2 == KILL ]]
    unset "pids[$1]"
}
peers=$(for ((c = 1; c <= coordinators; c++)); do echo "c$c=$(addr "c$c")"; done | paste -sd,)
addrs=${peers//c?=/}
# start NAME BUILD [FLAG...]
start() {
    local role=(node --state "$1/state" --devices cpu:1 --coordinators "$addrs")
    [[ $1 == n* ]] || role=(coordinator --data "$1/data" --peers "$peers")
    "$2" "${role[@]}" --identity "$1" --listen "$(addr "$1")" --http "$(addr "$1")" "${@:3}" 2>>"$1.log" &
    pids[$1]=$!
}
# ctl ARGUMENT...: runs a command of the build in `cli`, and shows its stderr only if it fails.
ctl() { "${cli:?}" --deadline 60s "$@" 2>ctl.log || { cat ctl.log >&2 && false; }; }

# create NAME...: makes the certificates and the store's key with `cli`, and starts these processes with it.
create() {
    local name
    ctl ca create dev
    for name in "$@"; do
        if [[ $name == c* ]]; then ctl ca issue coordinator "$name"; else ctl ca issue node "$name"; fi
    done
    ctl ca issue operator operator
    ctl ca issue operator ann --tenant shop
    ctl store add-key keys >/dev/null
    cat >config.yaml <<END
currentContext: operator
contexts: [{name: operator, cluster: dev, credentials: operator}, {name: ann, cluster: dev, credentials: ann}]
clusters: [{name: dev, coordinators: ["${addrs//,/\", \"}"], ca: ca/ca.crt}]
credentials:
  - {name: operator, certificate: operator/tls.crt, key: operator/tls.key}
  - {name: ann, certificate: ann/tls.crt, key: ann/tls.key}
END
    for name in "$@"; do start "$name" "$cli"; done
    for name in "$@"; do ready "$name"; done
}

# manifest KIND NAME SPEC
manifest() { printf -- '---\n{apiVersion: ringfleet.io/v1alpha1, kind: %s, metadata: {name: %s}, spec: {%s}}\n' "$@"; }

card_keys='key_columns: [{name: site, type: text}, {name: user, type: integer}]'
# Declares what the release that runs can store, and sets `released_rules`.
declare_all() {
    local journal='shards: 2, durability: journal, recovery: {interval_ms: 3000000}'
    {
        manifest Topic nexmark.q4 'retention: {age: 30d}'
        manifest ActorSet named "type: counter, key_type: text, $journal"
        manifest ActorSet sales "type: nexmark.category, provenance: 30d, $journal"
        manifest ActorSet swarm "type: swarm, keys: {dense: {count: 2}}, $journal"
        manifest ActorSet txmon.v2.account "type: txmon.v2.account, provenance: 30d, $journal"
        manifest ActorSet txmon.v2.case "type: txmon.v2.case, $journal"
    } | ctl apply -f -
    ctl tenant apply shop --sets 5
    manifest ActorSet orders "type: counter, $journal" | ctl --context ann apply -f -
    ctl tenant grant shop/orders default
    ctl credential revoke client/lost --reason "laptop lost"
    ctl credential limit client/ingest --messages-per-second 500
    ctl table put txmon.rules "$data/txmon-rules.csv"
    manifest Connector archive 'sink: {topic: nexmark.q4, to: {parquet: {rows_max: 1}}}' >connector.yaml
    echo key,amount >rows.csv
    released_rules=$(metric c1 ringfleet_coordinator_rules_version)
    if ((released_rules >= 4)); then
        # This type has every kind of summary. Its source is in tests/tests/blackbox/released/summaries.rs.
        ctl actor put "$fixtures/3a53b0fc/meter-1.rfpk"
        manifest ActorSet meter "type: meter, $journal" | ctl apply -f -
        echo key,at_ms,item,value >samples.csv
    fi
    if ((released_rules >= 5)); then
        # The second version's `Pay` gains fields, and its `Upgrade` turns the one payment into 100 events. Its source is card.py.
        ctl actor put "$fixtures/0e6b4bd0/card-1.rfpk"
        {
            manifest Topic card.skipped 'retention: {age: 30d}'
            manifest ActorSet card "type: card, $card_keys, on_failure: skip, $journal"
        } | ctl apply -f -
        ctl tell card eu,-1 Pay '{"at_ms": 1, "cents": 1, "shop": "kiosk"}'
        ctl actor put "$fixtures/0e6b4bd0/card-2.rfpk"
    fi
} >/dev/null

# One round of work. Each adds 1 to 50 text keys and to the tenant's key 7, sells one lot, stirs the swarm, and raises an alert
# under a new version of the model. From rules 4, it also switches the uploaded type, and gives 20 meters a sample 10 s after the last.
# From rules 5, 200 cards get a long message each, and one more payment faults and is skipped.
rounds=0
work() {
    rounds=$((rounds + 1))
    # First, because a new version takes a checkpoint, and the rest is to stay in the journal.
    ctl table put txmon.model "$data/txmon-model-$((2 - rounds % 2)).json"
    if ((released_rules >= 4)); then
        ctl actor put "$fixtures/3a53b0fc/meter-$((1 + rounds % 2)).rfpk"
        seq -f "%g,$((10000 * rounds)),7,1" 20 >>samples.csv
        ctl load meter Sample samples.csv --producer feed --time at_ms --keep-open
    fi
    if ((released_rules >= 5)); then
        { echo site,user,at_ms,cents,shop && seq -f "eu,%g,$rounds,5,kiosk" -1 198 && echo eu,-1,1,0,kiosk; } >payments.csv
        ctl load card Pay payments.csv
    fi
    seq -f 'user-%g,1' 50 >>rows.csv
    ctl load named Add rows.csv --producer march
    ctl --context ann tell orders 7 Add '{"amount": 1}'
    ctl tell sales 3 Sold "{\"price\": $((10 * rounds))}"
    ctl tell swarm 1 Stir '{"steps": 3, "ttl": 0}'
    ctl tell txmon.v2.account "$rounds" Posting '{"time_ms": 1, "to": 0, "cents": 2500000, "seq": 1, "kind": 1, "country": 0}'
} >/dev/null

has_sink_files() { (($(find store/sinks -name '*.parquet' | wc -l) == $1)); }
# Commits a checkpoint, and runs the Parquet sink until it has a file for each round.
archive() {
    ctl checkpoint create >/dev/null
    "$cli" connector run -f connector.yaml 2>>connector.log &
    pids[connector]=$!
    retry has_sink_files "$rounds"
    stop connector TERM
}
