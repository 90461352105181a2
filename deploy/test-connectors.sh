#!/usr/bin/env bash
# Runs the chart's connectors on the cluster that kubectl points at: a topic to Kafka, from there into a set, and to Parquet on MinIO.
#
#   deploy/test-connectors.sh REPOSITORY:TAG BROKER:PORT KAFKA_TOPIC [HELM_FLAG...]
#
# Needs what test.sh needs, and an empty topic of a Kafka that the pods reach without TLS or a login.
# Creates the namespace ringfleet-test and deletes it again.
set -euo pipefail
deploy=$(dirname "${BASH_SOURCE[0]}")
# shellcheck source-path=SCRIPTDIR source=tests/common.sh
source "$deploy/tests/common.sh"
need kubectl helm jq
[[ $# -ge 3 && $1 == *:* ]] || fail "usage: $0 REPOSITORY:TAG BROKER:PORT KAFKA_TOPIC [HELM_FLAG...]"

namespace=ringfleet-test
kafka=$(jq -cn --arg brokers "$2" --arg topic "$3" '{$brokers, $topic, protocol: "plaintext"}')
connectors=$(jq -cn --argjson kafka "$kafka" '{
    out: {spec: {sink: {topic: "nexmark.q4", to: {$kafka}}}},
    in: {spec: {source: {$kafka, set: "counter", message: "Add", columns: {amount: "fields.auctions"}}}},
    archive: {spec: {sink: {topic: "nexmark.q4", to: {parquet: {interval: "1s"}}}}}}')

k() { kubectl --namespace "$namespace" "$@"; }
ctl() { k exec -i deploy/ringfleet-ctl -- ringfleet --deadline 60s "$@"; }
query() { ctl -o json "${@:2}" </dev/null | jq -cr "$1"; }
sell() { seq 100 | jq -c '{key: 7, price: .}' | ctl load sales Sold -; }

finish() {
    local code=$?
    set +e
    if ((code)); then
        k get pods -o wide
        k logs --prefix --tail 20 -l app.kubernetes.io/name=ringfleet
    fi
    helm uninstall test --namespace "$namespace" --ignore-not-found >/dev/null
    kubectl delete namespace "$namespace" --timeout 5m || code=1
    exit "$code"
}

step "install into $(kubectl config current-context)"
kubectl create namespace "$namespace"
trap finish EXIT
kubectl label namespace "$namespace" pod-security.kubernetes.io/enforce=restricted
sed "s|MINIO_IMAGE|${MINIO_IMAGE:-quay.io/minio/minio:RELEASE.2025-01-20T14-49-07Z}|" "$deploy/tests/minio.yaml" | k apply -f -
k wait --for condition=Ready --timeout 5m pod/minio
helm install test "$deploy/helm/ringfleet" --namespace "$namespace" --wait --timeout 10m \
    --set-string "image.repository=${1%:*},image.tag=${1##*:}" --set-json "connectors=$connectors" \
    --set "store.url=s3://state/test,store.endpoint=http://minio:9000,store.secret=minio" "${@:4}" >/dev/null
ctl apply -f - <<END
{apiVersion: ringfleet.io/v1alpha1, kind: Topic, metadata: {name: nexmark.q4}}
---
{apiVersion: ringfleet.io/v1alpha1, kind: ActorSet, metadata: {name: sales}, spec: {type: nexmark.category, durability: journal, recovery: {interval_ms: 1000}}}
---
{apiVersion: ringfleet.io/v1alpha1, kind: ActorSet, metadata: {name: counter}, spec: {type: counter, durability: journal}}
END

step "each message passes through Kafka once"
sell
eventually prints '{"adds":100,"total":5050}' query .fields ask counter 7 Read

step "the same when the connectors' pods are replaced"
sell
k delete pods --force --grace-period 0 -l 'app.kubernetes.io/component in (connector-in, connector-out, connector-archive)'
sell
eventually prints '{"adds":300,"total":45150}' query .fields ask counter 7 Read
eventually prints '[300,300]' query '[.subscribers[].offset]' topic show nexmark.q4
eventually prints '["running 0"]' query 'map("\(.state) \(.lag)") | unique' connector status
prints '{"adds":300,"total":45150}' query .fields ask counter 7 Read
k exec minio -- ls /data/drive/state/test/sinks/archive | grep '\.parquet$'
step "passed"
