#!/usr/bin/env bash
# The manual's way from a definition of features to an answer, with an encrypted store behind HTTPS, the gateway and a tenant.
# deploy/test.sh has the arguments.
# shellcheck source-path=SCRIPTDIR source=../cluster.sh
source "$(dirname "${BASH_SOURCE[0]}")/../cluster.sh"

tenant=$namespace-shop
own_token=$(openssl rand -hex 24)
tenant_token=$(openssl rand -hex 24)

# certificate NAME OPENSSL_ARGUMENT...
certificate() {
    openssl req -x509 -newkey rsa:2048 -nodes -days 2 -keyout "$scratch/$1.key" -out "$scratch/$1.crt" -subj "/CN=$1" "${@:2}" 2>/dev/null
}

# post TOKEN PATH BODY FILTER
post() {
    local port answer
    port=$(sed -n 's/^Forwarding from 127.0.0.1:\([0-9]*\).*/\1/p' "$scratch/load")
    answer=$(curl -sS --noproxy localhost --cacert "$scratch/server.crt" -H "Authorization: Bearer $1" -H "Content-Type: application/json" \
        -d "$3" "https://localhost:$port/v1/$2")
    echo "$answer" >&2
    jq -cr "$4" <<<"$answer"
}
payment() { echo "{\"at\": \"2026-01-15T12:00\", \"card\": \"c7\", \"amount\": $1}"; }
in_tenant() { namespace=$tenant "$@"; }
store_keys() { k create secret generic store-keys --from-file "$scratch/keys" --dry-run=client -o yaml | k apply -f -; }

certificate store-ca
certificate minio -CA "$scratch/store-ca.crt" -CAkey "$scratch/store-ca.key" -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:minio
certificate server -addext subjectAltName=DNS:ringfleet-gateway,DNS:localhost
k create secret tls minio-tls --cert "$scratch/minio.crt" --key "$scratch/minio.key"
k create configmap store-ca --from-file "ca.crt=$scratch/store-ca.crt"
saved operate/kubernetes.md store-ca.yaml >"$scratch/store-ca.yaml"
start_minio https
openssl rand -hex 32 >"$scratch/keys"
store_keys
k create secret tls api-tls --cert "$scratch/server.crt" --key "$scratch/server.key"
k create secret generic api-tokens --from-literal "tokens.yaml=tokens:
  - {name: checkout, role: client, token: '$own_token'}
  - {name: shop, role: client, token: '$tenant_token', tenant: $tenant}"
create_namespace "$tenant"
release+=(--values "$scratch/store-ca.yaml" --set "store.keysSecret=store-keys,tenants={$tenant}"
    --set "gateway.enabled=true,gateway.tlsSecret=api-tls,gateway.tokensSecret=api-tokens")
install_chart

step "the manual's Job trains and deploys, and the gateway answers"
train_fraud
kubectl --namespace "$namespace" port-forward service/ringfleet-gateway :7480 >"$scratch/load" 2>&1 &
background=$!
eventually grep -q Forwarding "$scratch/load"
rounded='.features + .scores | map_values(. * 10 | round / 10)'
prints '{"recent":1,"usual":19.4,"ratio":1,"score":0}' post "$own_token" features/fraud/events "$(payment 20)" "$rounded"
prints unauthenticated post wrong features/fraud/events "$(payment 20)" .error.code

step "a tenant has its own sets, and reaches the features only with grants"
manifest counter '{"type": "counter", "shards": 4}' | in_tenant k apply -f -
eventually prints UnsupportedTenant in_tenant reason counter
ctl tenant apply "$tenant" --sets 20
eventually prints Serving in_tenant reason counter
eventually prints true post "$tenant_token" sets/counter/actors/7/tell/Add '{"amount": 5}' .handled
prints not_found post "$own_token" sets/counter/actors/7/ask/Read '{}' .error.code
prints not_found post "$tenant_token" features/default%2Ffraud/events "$(payment 90)" .error.code
ctl tenant grant default/fraud "$tenant"
ctl tenant grant default/fraud.answer "$tenant"
eventually prints 19.4 post "$tenant_token" features/default%2Ffraud/lookup "$(payment 90)" "$rounded | .usual"
prints '{"recent":2,"usual":19.4,"ratio":4.6,"score":1}' post "$tenant_token" features/default%2Ffraud/events "$(payment 90)" "$rounded"
in_tenant start_python ringfleet-client-tls
prints 5 in_tenant py -c 'import ringfleet as rf; print(rf.connect().ask("counter", 7, "Read")["total"])'
prints 2.0 in_tenant py -c 'import ringfleet as rf
live = rf.Features("fraud").connect(rf.connect(), tenant="default")
print(live.get({"at": "2026-01-15T12:00", "card": "c7"})["recent"])'
kill "$background"
background=

step "a rolling update of the gateways fails no request on a kept connection"
start_python ringfleet-client-tls
k exec -i python -- sh -c 'cat >server.crt' <"$scratch/server.crt"
py - "$own_token" <"$deploy/tests/keep_alive.py" >"$scratch/load" 2>&1 &
background=$!
eventually prints 5 grep -c connected "$scratch/load"
for round in 1 2; do
    helm upgrade "${release[@]}" --set-string "gateway.podAnnotations.round=$round" >/dev/null
    eventually prints "$round $round" k get pods -l app.kubernetes.io/component=gateway -o 'jsonpath={.items[*].metadata.annotations.round}'
done
k exec python -- touch stop
wait "$background" || fail "the client that keeps its connections"
background=
tail -n 1 "$scratch/load"

step "the store is encrypted, and its key is rotated"
eventually prints true query 'map(.intact) | length > 0 and all' checkpoint verify
refuses decrypt k exec deploy/ringfleet-ctl -- env -u RINGFLEET_STORE_KEYS ringfleet checkpoint verify
new_key=$(openssl rand -hex 32)
echo "$new_key" >>"$scratch/keys"
store_keys
eventually k exec deploy/ringfleet-ctl -- grep -q "$new_key" /store-keys/keys
eventually ctl store encrypt
ctl store keys | grep 'can be removed'
echo "$new_key" >"$scratch/keys"
store_keys

step "new nodes recover the features from that store with the new key alone"
k delete pods -l app.kubernetes.io/component=node --grace-period 1
rollout statefulset/ringfleet-node
lookup='import ringfleet as rf
print(rf.Features("fraud").connect(rf.connect()).get({"at": "2026-01-15T12:00", "card": "c7"})["recent"])'
eventually prints 2.0 py -c "$lookup"

step "an upgrade that forgets the store is refused"
refuses "store.changeInRevision" helm upgrade "${release[@]}" --set store.url=

step "the namespaces can be deleted without an uninstall"
manifest counter '{"type": "counter", "shards": 4}' | k apply -f -
eventually prints Serving reason counter
kubectl delete namespace "$namespace" --timeout 5m
prints Uninstalled in_tenant reason counter
namespaces=("$tenant")
step "passed"
