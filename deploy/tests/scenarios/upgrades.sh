#!/usr/bin/env bash
# Helm commands that could cost the quorum or block the release. deploy/test.sh has the arguments.
# shellcheck source-path=SCRIPTDIR source=../cluster.sh
source "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"

upgrade() { helm upgrade test "$deploy/helm/ringfleet" --namespace "$namespace" --reuse-values "$@" >/dev/null; }
rollback() { helm rollback test "$1" --namespace "$namespace" --timeout 5m; }
history() { helm history test --namespace "$namespace" -o json | jq -r "$1"; }
deployed() { history 'map(select(.status == "deployed")) | last.revision'; }
pod_id() { k get pod "$1" -o 'jsonpath={.metadata.uid}'; }
takings() { query .fields.cents ask till 7 Sell '{"cents": 250}'; }
attempts() { k get job ringfleet-type-till -o 'jsonpath={.status.failed}'; }
type_version() { query '.[0].version' actor versions till; }

# package CONFIG_MAP: builds the actor on standard input.
package() {
    k exec -i python -- sh -ec 'cat >till.py; python -m ringfleet build till.py >&2; cat till.rfpk' >"$scratch/package.rfpk"
    k create configmap "$1" --from-file "$scratch/package.rfpk"
}

start_python ringfleet-client-tls
saved develop/packages.md till.py | package till-v1
saved develop/packages.md till.py | sed '/^class Till/a\    sales: int' | package till-v2
echo "no package" >"$scratch/package.rfpk"
k create configmap till-broken --from-file "$scratch/package.rfpk"

# Without a wait, the Job starts before the first node.
release+=(--wait=false --set admissionPolicy=true --set actorTypes.till.configMap=till-v1)
install_chart
rollout statefulset/ringfleet-coordinator
rollout statefulset/ringfleet-node
rollout deploy/ringfleet-ctl
saved develop/packages.md till.yaml | ctl_apply
prints 250 takings
upgrade --set actorTypes.till.configMap=till-v2
prints 2 type_version
prints 500 takings

step "a refused package ends its Job at the first attempt, and the old version runs on"
refuses ringfleet-type-till upgrade --set actorTypes.till.configMap=till-broken
prints 1 attempts
refuses ringfleet-type-till upgrade --set actorTypes.till.configMap=till-v1
prints 1 attempts
k logs job/ringfleet-type-till | grep -e --allow-drop
prints 750 takings

step "the manual's way out of a refused rollback"
refuses ringfleet-type-till rollback 1
prints 1 attempts
rollback "$(deployed)"
prints 2 type_version
upgrade --set 'actorTypes.till.configMap=till-v1,actorTypes.till.extraArgs={--allow-drop}'
upgrade --set-json 'actorTypes.till.extraArgs=[]'
prints '[]' jq -c .actorTypes.till.extraArgs <(helm get values test --namespace "$namespace" -o json)
prints 1000 takings

step "nodes are resized after kubectl scale"
k scale statefulset/ringfleet-node --replicas 4
eventually prints 4 query .nodes_alive status
force=()
[[ $(helm version --short) == v3* ]] || force=(--force-conflicts)
upgrade --set node.replicas=2 "${force[@]}"
eventually prints 2 k get statefulset/ringfleet-node -o 'jsonpath={.status.replicas}'
upgrade --set node.replicas=3
eventually prints 3 query .nodes_alive status
prints 1250 takings

step "an upgrade is refused while it would stop a second coordinator"
# The pod's image is one of the few fields that may change, and the StatefulSet does not put it back.
k set image pod/ringfleet-coordinator-0 "coordinator=$RINGFLEET_PYTHON_IMAGE"
k wait --for condition=Ready=false --timeout 5m pod/ringfleet-coordinator-0
last=$(pod_id ringfleet-coordinator-2)
revision=$(history last.revision)
refuses "ringfleet-coordinator-0 is not ready" upgrade --set-string coordinator.podAnnotations.round=1
prints "$revision" history last.revision
upgrade --set-string auxiliary.podAnnotations.round=1
rollout deploy/ringfleet-ctl
prints "$last" pod_id ringfleet-coordinator-2
eventually prints 3 query .nodes_alive status
prints 1500 takings

step "the admission policy refuses a restart, unless it is overridden for that generation"
restart=(k patch statefulset/ringfleet-coordinator --dry-run=server -p '{"spec": {"template": {"metadata": {"annotations": {"round": "0"}}}}}')
generation=$(k get statefulset/ringfleet-coordinator -o 'jsonpath={.metadata.generation}')
refuses "ringfleet.io/allow-unready=$generation" k rollout restart statefulset/ringfleet-coordinator
k annotate statefulset/ringfleet-coordinator "ringfleet.io/allow-unready=$generation"
"${restart[@]}"
k annotate --overwrite statefulset/ringfleet-coordinator "ringfleet.io/allow-unready=$((generation - 1))"
refuses "is not ready" "${restart[@]}"

step "the override lets one upgrade through"
override=allowUnreadyInRevision=$((revision + 2))
refuses "--set $override" upgrade --set-string coordinator.podAnnotations.round=1
upgrade --set "$override" --dry-run=server --set-string coordinator.podAnnotations.round=1
upgrade --set "$override"
refuses "is not ready" upgrade --set-string coordinator.podAnnotations.round=1

step "the upgrade goes through once the coordinator is back"
k delete pod ringfleet-coordinator-0
eventually k wait --for condition=Ready pod/ringfleet-coordinator-0
upgrade --set-string coordinator.podAnnotations.round=1
rollout statefulset/ringfleet-coordinator
[[ $(pod_id ringfleet-coordinator-2) != "$last" ]] || fail "the coordinators were not replaced"
prints 1750 takings

step "a rollback is refused while a coordinator is down, and does not block the release"
k set image pod/ringfleet-coordinator-0 "coordinator=$RINGFLEET_PYTHON_IMAGE"
eventually prints 2 k get statefulset/ringfleet-coordinator -o 'jsonpath={.status.readyReplicas}'
last=$(pod_id ringfleet-coordinator-2)
refuses "a pod of ringfleet-coordinator is not ready" rollback "$revision"
upgrade --set-string coordinator.podAnnotations.round=1,auxiliary.podAnnotations.round=2
rollout deploy/ringfleet-ctl
prints "$last" pod_id ringfleet-coordinator-2
prints 2000 takings

step "a rollback away from a bad image goes through"
k delete pod ringfleet-coordinator-0
eventually prints 3 k get statefulset/ringfleet-coordinator -o 'jsonpath={.status.readyReplicas}'
revision=$(deployed)
# The type's Job has the nodes' image, so Helm waits for that Job in vain.
refuses ringfleet-type-till upgrade --timeout 20s --set node.image=localhost/no-such-image:1
eventually prints "1 2" k get statefulset/ringfleet-node -o 'jsonpath={.status.updatedReplicas} {.status.readyReplicas}'
rollback "$revision"
eventually prints 3 k get statefulset/ringfleet-node -o 'jsonpath={.status.readyReplicas}'
prints 2250 takings
step "passed"
