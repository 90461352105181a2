#!/usr/bin/env bash
# ActorSets, and updates, scaling and kills under a checked load. deploy/test.sh has the arguments.
# shellcheck source-path=SCRIPTDIR source=../cluster.sh
source "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"

pod_ids() { k get pods -l "app.kubernetes.io/component=$1" -o json | jq -r '.items[].metadata.uid' | sort; }

# for_counters ARGUMENTS: runs ringfleet once for each of 48 values of $key, in one exec.
for_counters() { k exec deploy/ringfleet-ctl -- sh -ec "for key in \$(seq 48); do ringfleet --deadline 60s $1; done"; }
read_counters() { for_counters "-o json ask ${1:-counter} \$key Read" | jq -r .fields.total; }

# under_load TITLE COMMAND...: audited bank runs follow each other until the command is done.
# Each run reopens the accounts; the counters show that nothing was reset between two runs.
under_load() {
    step "$1, under load"
    rm -f "$scratch/stop" "$scratch/load"
    (until [[ -e $scratch/stop ]]; do ctl bench bank --duration 20s --in-flight 64; done) >"$scratch/load" 2>&1 &
    background=$!
    eventually grep -q started "$scratch/load"
    "${@:2}"
    touch "$scratch/stop"
    wait "$background" || fail "the bank's audit"
    background=
    grep ' ok$' "$scratch/load"
    prints "$(seq 48)" read_counters
}

# update COMPONENT...: one upgrade that replaces every pod of these StatefulSets.
update() {
    local component
    for component; do
        pod_ids "$component" >"$scratch/$component"
        release+=(--set-string "$component.podAnnotations.revision=$SECONDS")
    done
    helm upgrade "${release[@]}" >/dev/null
    for component; do
        rollout "statefulset/ringfleet-$component"
        prints "" comm -12 "$scratch/$component" <(pod_ids "$component")
    done
}

scale_nodes() {
    k scale statefulset/ringfleet-node --replicas "$1"
    eventually prints "$1" k get statefulset/ringfleet-node -o 'jsonpath={.status.replicas}'
    eventually prints "$1" query 'map(select(.state == "alive" and .shards > 0)) | length' get nodes
}

scale_set() {
    k scale actorset/bank --replicas 2
    eventually prints 2 k get actorset/bank -o 'jsonpath={.status.workers}'
}

delete_leader() {
    local leader
    leader=$(query .leader status)
    k delete pod "$leader" --grace-period 1
    eventually k wait --for condition=Ready "pod/$leader"
}

install_chart
nodes=$(k get statefulset/ringfleet-node -o 'jsonpath={.spec.replicas}')
prints "$nodes" query .nodes_alive status
refuses "Read-only" k exec ringfleet-node-0 -c node -- touch /var/tmp/file
refuses allowResize helm upgrade "${release[@]}" --set coordinator.replicas=1
refuses clusterName helm upgrade "${release[@]}" --set clusterName=other

step "kubectl and ringfleet take the same file, and each other's output"
k apply -f "$deploy/tests/sets.yaml"
k wait --for condition=Ready --timeout 2m actorset/bank actorset/counter
k get actorsets
unchanged=$'bank unchanged\ncounter unchanged'
prints "$unchanged" ctl_apply <"$deploy/tests/sets.yaml"
k get actorsets -o yaml | prints "$unchanged" ctl_apply
ctl get manifests | k apply -f -
for_counters "tell counter \$key Add \"{\\\"amount\\\": \$key}\"" >/dev/null
prints "$(seq 48)" read_counters

step "bad ActorSets are explained and do no harm"
manifest extra '{"type": "counter", "shards": 0}' | refuses spec.shards k apply -f -
manifest extra '{"type": "counter", "shardz": 1}' | refuses shardz k apply -f -
manifest extra '{"type": "counter", "keys": 7}' | k apply -f -
eventually prints InvalidSpec reason extra
manifest extra '{"type": "missing"}' | k apply -f -
eventually prints UnknownType reason extra
manifest extra '{"type": "counter", "shards": 2}' | ctl_apply
eventually prints FieldFixed reason extra
k delete actorset extra --timeout 2m

step "a set is adopted, restored after drift, and deleted by the finalizer"
ctl get manifests extra | k apply -f -
eventually prints Serving reason extra
ctl delete extra --no-wait
eventually ctl get manifests extra
eventually prints Serving reason extra
k delete actorset extra --timeout 2m
prints 2 query .sets status

under_load "delete the leading coordinator's pod" delete_leader
under_load "rolling update of coordinators" update coordinator
under_load "rolling update of nodes" update node
under_load "rolling update of both at once" update coordinator node
under_load "scale out" scale_nodes $((nodes + 2))
under_load "scale in" scale_nodes "$nodes"
under_load "scale the set" scale_set
ctl status --check

step "a durable set on MinIO survives a killed node, on a base without ca-certificates"
k exec deploy/ringfleet-ctl -- test ! -e /etc/ssl/certs/ca-certificates.crt || fail "the base image has CA certificates of its own"
start_minio http
update node
rollout deploy/ringfleet-ctl
# The first process of a container ignores a SIGKILL from within it, and deleting the pod would let the node drain.
k patch statefulset/ringfleet-node -p '{"spec": {"template": {"spec": {"shareProcessNamespace": true}}}}'
rollout statefulset/ringfleet-node
# With this interval, only the journal has the counts.
manifest durable '{"type": "counter", "shards": 12, "durability": "journal", "recovery": {"interval_ms": 3600000}}' | ctl_apply
for_counters "tell durable \$key Add \"{\\\"amount\\\": \$key}\"" >/dev/null
victim=$(query '.shards[0].node' describe set durable)
# The signal also ends the container that this command runs in.
k exec "$victim" -c node -- sh -c 'kill -KILL -1' || true
eventually prints "node $victim was lost" query '.group | select(.serving) | .recovery.cause' describe set durable
prints "$(seq 48)" read_counters durable
prints true query '.[0].intact' checkpoint verify
eventually ctl status --check

step "a journal set is not ready while its store is away"
manifest ledger '{"type": "counter", "shards": 4, "durability": "journal"}' | k apply -f -
eventually prints Serving reason ledger
ctl tell ledger 7 Add '{"amount": 5}'
# With this image the pod keeps its data, but finds no program to start.
minio_image=$(k get pod minio -o 'jsonpath={.spec.containers[0].image}')
k set image pod/minio "minio=$RINGFLEET_PYTHON_IMAGE"
k wait --for condition=Ready=false --timeout 5m pod/minio
k exec deploy/ringfleet-ctl -- ringfleet --deadline 2s tell ledger 8 Add '{"amount": 1}' || true
eventually prints GroupProblem reason ledger
k set image pod/minio "minio=$minio_image"
eventually prints Serving reason ledger

step "uninstall, after the controller was turned off"
helm upgrade "${release[@]}" --set controller.enabled=false | grep "the controller is off"
helm uninstall test --namespace "$namespace" --wait
prints Uninstalled reason bank
k delete actorsets --all --timeout 1m
eventually prints "" k get pods,secrets,services,roles -l app.kubernetes.io/name=ringfleet -o name
step "passed"
