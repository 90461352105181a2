#!/usr/bin/env bash
# Upgrades a cluster of release 5e14d803 or later one process at a time with its rules held, and rolls it back. Then upgrades it to the
# newest rules; if those are newer, only nodes can go back. After each stage both builds' CLIs add to, and check,
# text keys with a producer, a durable topic and its sink, a wide actor, tables, provenance, a tenant, the audit log and a set of many shards, in an encrypted store.
# From release 3a53b0fc, they also switch an uploaded type that has every kind of summary, and advance its watermark.
# From release 0e6b4bd0, they also send long messages to a set with key columns and `skip`, and import each other's whole exports.
# Usage: tests/upgrade-features.sh OLD_BINARY NEW_BINARY [FIRST_PORT]
set -euo pipefail
old=$(realpath "$1") new=$(realpath "$2") port=${3:-21600} coordinators=3 newest_rules=5
# shellcheck source=tests/release-cluster.sh
source "$(dirname "${BASH_SOURCE[0]}")/release-cluster.sh"

# expect COUNT PATTERN ARGUMENT...: so many lines of the command's JSON, without spaces, match.
expect() {
    ctl -o json "${@:3}" | tr -d ' ' >answer.json
    [[ $(grep -cE "$2" answer.json) == "$1" ]] || { echo "${*:3}: expected $1 of $2 in $(<answer.json)" && false; }
}
# A new set with enough shards for trunks, which builds since 3a53b0fc have. Each of its 100 keys gets 1,000 messages.
many_shards() {
    manifest ActorSet spread 'type: counter, shards: 64' | ctl apply -f - >/dev/null
    ctl load spread Add spread.csv >/dev/null
    expect 100 '"adds":1000\b' export spread
    ctl delete spread >/dev/null
}
# Every summary of a meter has each round's sample once, and each watermark has fired its alarm. The first watermark found no meter.
check_meters() {
    local field four=$((rounds < 4 ? rounds : 4)) watermark_ms=$((rounds > 1 ? 10000 * rounds : 0))
    expect 20 "\"watermark_ms\":$watermark_ms,\"watermarks\":$((rounds - 1)),\"alarms\":$((rounds - 1))\b" export meter
    ctl -o json ask meter $((1 + rounds % 20)) Read | tr -d ' ' >answer.json
    for field in version:$((101 + rounds % 2)) recent:$four hour:$rounds fading_micros:$((2000000 * (2 ** rounds - 1) / 2 ** rounds)) \
        latest:$four items:1 median:1 heaviest:$((2 * rounds)) by_item:$rounds; do
        grep -qw "\"${field/:/\":}" answer.json || { echo "ask meter: expected $field in $(<answer.json)" && false; }
    done
}
# Each build imports what the one before it has exported, which lacks this round.
check_cards() {
    expect 1 "\"events\":$((100 + rounds))\b" ask card eu,-1 Read
    expect 199 "\"user\":[0-9].*\"events\":$rounds\b" export card
    expect "$rounds" '"offset":' subscribe card.skipped --from earliest --to-end
    if [[ -e cards.csv ]]; then
        manifest ActorSet copy "type: card, $card_keys, shards: 3" | ctl apply -f - >/dev/null
        ctl import copy cards.csv >/dev/null
        expect 1 "\"events\":$((99 + rounds))\b" ask copy eu,-1 Read
        ctl delete copy >/dev/null
    fi
    ctl export card --whole --format csv >cards.csv
}
check() {
    for cli in "$old" "$new"; do
        work
        archive
        many_shards
        ((released_rules < 4)) || check_meters
        ((released_rules < 5)) || check_cards
        expect 50 "\"key\":\"user-[0-9]+\".*\"total\":$rounds," export named
        expect 1 "\"total\":$rounds\b" --context ann ask orders 7 Read
        expect 1 "\"times\":$rounds\b" ask swarm 1 StirredAsked
        expect "$rounds" '"offset":' subscribe nexmark.q4 --from earliest --to-end
        expect 1 '"offset":' subscribe nexmark.q4 --name report --from earliest --to-end
        expect 1 "\"price\":$((5 * (rounds + 1)))\b" subscribe nexmark.q4 --from $((rounds - 1)) --to-end
        # The first alert was recorded by the old build, and the last by whichever runs now.
        for round in 1 "$rounds"; do expect 1 "\"txmon.model\":$round\b" explain txmon.v2.account "$round"; done
        expect 1 laptoplost credential list
        ctl audit export --after "$(wc -l <audit.jsonl)" >more.jsonl
        cat more.jsonl >>audit.jsonl
        ctl audit verify audit.jsonl >/dev/null
    done
    echo "ok: $1"
}
rules() { [[ $(metric c1 ringfleet_coordinator_rules_version) == "$1" ]]; }
has_used_trunks() { [[ $(metric "$1" ringfleet_agent_trunk_messages_total) == [1-9]* ]]; }
# replace NAME SIGNAL BUILD [FLAG...]: restarts a process with that build. A message just before it is in no checkpoint.
replace() {
    cli=$old
    ctl --context ann tell orders 8 Add '{"amount": 1}' >/dev/null
    replaced=$((replaced + 1))
    stop "$1" "$2"
    start "$1" "${@:3}"
    ready "$1"
    expect 1 "\"total\":$replaced\b" --context ann ask orders 8 Read
    [[ $1 == c* ]] || ctl rebalance >/dev/null
}

cli=$old replaced=0
create c1 c2 c3 n1 n2
declare_all
touch audit.jsonl
awk 'BEGIN { print "key,amount"; for (row = 0; row < 100000; row++) print row % 100 ",1" }' >spread.csv
check "the release"
replace c1 TERM "$new" --rules-newest "$released_rules"
replace c2 TERM "$new" --rules-newest "$released_rules"
check "two coordinators upgraded"
replace c3 TERM "$new" --rules-newest "$released_rules"
replace n1 TERM "$new"
check "all coordinators upgraded, and one node by migration"
retry has_used_trunks n1
replace n2 KILL "$new"
check "the other node upgraded after a crash"
rules "$released_rules"
replace n1 TERM "$old"
check "one node rolled back by migration"
replace n2 KILL "$old"
for name in c1 c2 c3; do replace "$name" TERM "$old"; done
check "everything rolled back"

for name in c1 c2 c3; do replace "$name" TERM "$new"; done
retry rules "$newest_rules"
check "rules $newest_rules with old nodes"
for name in n1 n2; do replace "$name" TERM "$new"; done
check "rules $newest_rules with new nodes"
replace n1 KILL "$old"
check "one node rolled back under rules $newest_rules"
((newest_rules > released_rules)) || exit 0
stop c3 TERM
start c3 "$old"
timeout 60 tail --pid="${pids[c3]}" -f /dev/null || { echo "the old coordinator runs on a log of newer rules" && false; }
if wait "${pids[c3]}"; then echo "the old coordinator has opened a log of newer rules" && false; fi
start c3 "$new"
ready c3
check "the old coordinator refuses the folder, and leaves it whole"
