# shellcheck shell=bash
# Shared by the scenarios of deploy/test.sh. Reads their arguments, and creates a namespace that lasts as long as the script.
set -euo pipefail
deploy=$(dirname "${BASH_SOURCE[0]}")/..
# shellcheck source-path=SCRIPTDIR source=common.sh
source "$deploy/tests/common.sh"
need kubectl helm jq openssl curl
[[ ${1:-} == *:* && -n ${RINGFLEET_PYTHON_IMAGE:-} ]] || fail "usage: RINGFLEET_PYTHON_IMAGE=IMAGE $0 REPOSITORY:TAG [HELM_FLAG...]"

namespace=ringfleet-test-$(basename "$0" .sh)
# With these CPU requests, every scenario fits on one host with two cores.
release=(test "$deploy/helm/ringfleet" --namespace "$namespace" --wait --timeout 10m
    --set "node.resources.requests.cpu=50m,coordinator.resources.requests.cpu=50m,gateway.resources.requests.cpu=50m"
    --set-string "image.repository=${1%:*},image.tag=${1##*:}" "${@:2}")
namespaces=()
# The process that a scenario has left running. What it writes to $scratch/load is shown after a failure.
background=

k() { kubectl --namespace "$namespace" "$@"; }
ctl() { k exec deploy/ringfleet-ctl -- ringfleet --deadline 60s "$@"; }
ctl_apply() { k exec -i deploy/ringfleet-ctl -- ringfleet --deadline 60s apply -f -; }
query() { ctl -o json "${@:2}" | jq -r "$1"; }
reason() { k get actorset "$1" -o 'jsonpath={.status.conditions[?(@.type=="Ready")].reason}'; }
rollout() { k rollout status --timeout 10m "$@" >/dev/null; }
manifest() { echo "{\"apiVersion\": \"ringfleet.io/v1alpha1\", \"kind\": \"ActorSet\", \"metadata\": {\"name\": \"$1\"}, \"spec\": $2}"; }

# saved PAGE NAME: the file that a page of the manual tells its reader to save under this name.
saved() {
    awk -v intro="Save this as \`$2\`:" '
        is_inside && /^```/ { exit }
        is_inside { print }
        is_next && /^```/ { is_inside = 1 }
        index($0, intro) { is_next = 1 }
        END { exit !is_inside }' "$deploy/../docs/$1" || fail "$1 has no file $2"
}

create_namespace() {
    kubectl create namespace "$1"
    namespaces+=("$1")
    kubectl label namespace "$1" pod-security.kubernetes.io/enforce=restricted
}

install_chart() {
    step "install into $namespace of $(kubectl config current-context)"
    helm install "${release[@]}" >/dev/null
}

# start_minio SCHEME: starts a bucket, and names it in `release`.
start_minio() {
    sed "s|MINIO_IMAGE|${MINIO_IMAGE:-quay.io/minio/minio:RELEASE.2025-01-20T14-49-07Z}|; s|scheme: HTTP|scheme: ${1^^}|" \
        "$deploy/tests/minio.yaml" | k apply -f -
    k wait --for condition=Ready --timeout 5m pod/minio
    release+=(--set "store.url=s3://state/test,store.endpoint=$1://minio:9000,store.secret=minio")
}

# start_python SECRET: starts an idle pod with Python, the context and these credentials.
start_python() {
    sed "s|PYTHON_IMAGE|$RINGFLEET_PYTHON_IMAGE|; s|TLS_SECRET|$1|" "$deploy/tests/python.yaml" | k apply -f -
    k wait --for condition=Ready --timeout 5m pod/python
}

# py ARGUMENT...: runs Python in that pod.
py() { k exec -i python -- python "$@"; }

# The manual's Job, with the files of the tutorial of features.
train_fraud() {
    local file
    for file in invent.py fraud.py train.py; do
        saved features-tutorial.md "$file" >"$scratch/$file"
    done
    k create configmap fraud --from-file "$scratch/invent.py" --from-file "$scratch/fraud.py" --from-file "$scratch/train.py"
    saved operate/kubernetes.md train.yaml | sed "s|image: .*|image: $RINGFLEET_PYTHON_IMAGE|" | k apply -f -
    k wait --for 'jsonpath={.status.conditions[0].status}=True' --timeout 10m job/train-fraud
    prints $'[\'amount\'] 0.8\n[\'recent\', \'usual\', \'ratio\'] 1.0' k logs job/train-fraud
    k wait --for condition=Complete job/train-fraud
}

finish() {
    local code=$?
    set +e
    [[ -z $background ]] || kill "$background" 2>/dev/null
    if ((code)); then
        cat "$scratch/load" 2>/dev/null
        k get pods,actorsets -o wide
        k logs --prefix --tail 20 -l app.kubernetes.io/name=ringfleet
    fi
    rm -rf "$scratch"
    if [[ -z ${KEEP:-} ]] && ((${#namespaces[@]})); then
        helm uninstall test --namespace "$namespace" --ignore-not-found >/dev/null
        kubectl delete namespace "${namespaces[@]}" --timeout 5m || code=1
    fi
    exit "$code"
}

scratch=$(mktemp -d)
trap finish EXIT
create_namespace "$namespace"
