#!/usr/bin/env bash
# Checks the chart, alerts, dashboards and systemd units without a cluster.
#
# Needs helm, promtool (part of Prometheus), jq, systemd-analyze, and python3 after
# `pip install -r deploy/requirements.txt`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source-path=SCRIPTDIR source=tests/common.sh
source tests/common.sh
need helm promtool jq systemd-analyze python3 kubernetes-validate
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

chart=(helm/ringfleet --namespace prod --kube-version 1.32.0 --set image.repository=example.com/ringfleet)
render() { helm template test "${chart[@]}" --include-crds "$@"; }
to_json() { python3 -c 'import json, sys, yaml; json.dump(list(yaml.safe_load_all(sys.stdin)), sys.stdout)'; }
# rendered KIND NAME FILTER
rendered() { jq -cr ".[] | select(.kind == \"$1\" and .metadata.name == \"ringfleet-$2\") | $3" "$scratch/all.json"; }

# Renders an upgrade of the objects in release.json.
upgrade() {
    tests/with_release.py "$scratch/release.json" helm template test "${chart[@]}" "$@" \
        --is-upgrade --dry-run=server --disable-openapi-validation --skip-crds
}

container='.spec.template.spec.containers[0]'

step "a new install limits the nodes' memory, and an upgrade keeps what the release has"
limit() { to_json | jq -r ".[] | select(.kind == \"StatefulSet\" and .metadata.name == \"ringfleet-node\") | $container.resources.limits.memory"; }
installed() { render --set "$1" | limit; }
# upgraded INSTALLED_WITH UPGRADED_WITH
upgraded() {
    render --set "$1" | to_json >"$scratch/release.json"
    upgrade --set "$2" 2>/dev/null | limit
}
prints 1Gi installed node.gpus=0
prints null installed node.limitMemory=false
prints 256Gi installed node.gpus=2
prints 128Gi installed node.gpus=1,node.resources.requests.memory=130G
prints 0.5Ti installed node.gpus=1,node.resources.requests.memory=0.5Ti
prints 1Gi upgraded node.gpus=0 node.gpus=0
prints 128Gi upgraded node.gpus=1 node.gpus=1
# Release 5e14d803 rendered what `false` does.
prints null upgraded node.limitMemory=false node.gpus=0
prints null upgraded node.limitMemory=false node.limitMemory=true,node.gpus=1
prints 1Gi upgraded node.limitMemory=false node.limitMemory=true
warnings() {
    tests/with_release.py "$scratch/release.json" helm install test helm/ringfleet --set "image.repository=example.com/ringfleet,$1" \
        --dry-run=client | awk '/no memory limit/ { count++ } END { print count + 0 }'
}
prints 0 warnings node.gpus=0
prints 1 warnings node.limitMemory=false

step "an upgrade that would stop a ready pod is refused while another is down"
# running ROLE STATES: a release whose pods of that role are, by ordinal, ready (R), unready (u), terminating (t) or missing (-).
running() {
    render --set "$1.replicas=${#2}" | to_json | jq --arg role "$1" --arg states "$2" '. + [
        $states | split("") | to_entries[] | select(.value != "-") | {
            apiVersion: "v1", kind: "Pod",
            metadata: {name: "ringfleet-\($role)-\(.key)", deletionTimestamp: (if .value == "t" then "2026-01-01T00:00:00Z" else null end)},
            status: {conditions: [{type: "Initialized", status: "True"}, {type: "Ready", status: (if .value == "u" then "False" else "True" end)}]}
        }]' >"$scratch/release.json"
}
for role in coordinator node; do
    change=$role.podAnnotations.round=two
    for states in uRR tRR -RR; do
        running "$role" "$states"
        refuses "ringfleet-$role-0 is not ready, and this upgrade would stop ringfleet-$role-1" upgrade --set "$change"
    done
    running "$role" RuR
    refuses "--set allowUnreadyInRevision=1" upgrade --set "$change"
    refuses "ringfleet-$role-1 is not ready" upgrade --set "$change,allowUnreadyInRevision=7"
    upgrade --set "$change,allowUnreadyInRevision=1" >/dev/null
    upgrade --set auxiliary.podAnnotations.round=two >/dev/null
    # Kubernetes replaces the highest ordinal first and waits for it, so an upgrade may repair a bad one.
    for states in RRR RRu uuu; do
        running "$role" "$states"
        upgrade --set "$change" >/dev/null
    done
done
running node uRR
upgrade --set node.replicas=5 >/dev/null
running coordinator RRRuR
upgrade --set coordinator.replicas=3,coordinator.allowResize=true >/dev/null

step "a value that a running release cannot take is refused before anything changes"
bucket=store.url=s3://state/prod,store.secret=keys,store.endpoint=http://minio:9000
render --set "$bucket" | to_json >"$scratch/release.json"
upgrade --set "$bucket,coordinator.persistence.size=2048Mi,store.secret=other" >/dev/null
for change in {coordinator,node}.persistence.{size=4Gi,storageClass=fast} node.persistence.enabled=false coordinator.leaseMs=30000 \
    clusterDomain=other.local tls.provider=cert-manager,tls.issuerRef.name=ca; do
    refuses "${change%%=*} cannot change" upgrade --set "$bucket,$change"
done
for change in store.url=s3://state/other store.endpoint=http://other:9000 store.url= store.url=,store.claim=shared; do
    refuses "from s3://state/prod at http://minio:9000 to" upgrade --set "$bucket,$change,store.changeInRevision=7"
    upgrade --set "$bucket,$change,store.changeInRevision=1" >/dev/null
done
render --set store.claim=shared | to_json >"$scratch/release.json"
upgrade --set store.claim=shared >/dev/null
refuses "from the claim shared to the claim other" upgrade --set store.claim=other
render | to_json | jq 'map(select(.metadata.name != "ringfleet-ca"))' >"$scratch/release.json"
refuses "--set tls.newCaInRevision=1" upgrade
upgrade --set "tls.newCaInRevision=1,$bucket" >/dev/null
upgrade --set tls.caSecret=own >/dev/null

step "the controller, the issuer and the cleanup Job follow the log's settings"
render --set log.format=json,log.filter=error | to_json >"$scratch/all.json"
for workload in Deployment/controller Deployment/issuer Job/cleanup; do
    prints '{"RINGFLEET_LOG_FORMAT":"json","RINGFLEET_LOG":"error"}' rendered "${workload%/*}" "${workload#*/}" "$container.env | from_entries"
done

step "nodes and the ctl pod get what the store needs"
render | to_json >"$scratch/all.json"
prints null rendered StatefulSet node .spec.template.spec.serviceAccountName
render --set node.limitMemory=true,node.resources.limits.memory=3Gi | to_json >"$scratch/all.json"
prints 3Gi rendered StatefulSet node "$container.resources.limits.memory"
render --values tests/keyless-store.yaml --set node.limitMemory=true | to_json >"$scratch/all.json"
prints 8Gi rendered StatefulSet node "$container.resources.limits.memory"
prints '["eks.amazonaws.com/role-arn"]' rendered ServiceAccount node '.metadata.annotations | keys'
for workload in StatefulSet/node Deployment/ctl; do
    pod() { rendered "${workload%/*}" "${workload#*/}" ".spec.template.spec | $1"; }
    prints ringfleet-node pod .serviceAccountName
    prints '["AWS_TIMEOUT"]' pod '[.containers[0].env[].name | select(startswith("AWS_"))]'
    prints '["store-ca","store-ca"]' pod '[.volumes[-1].name, .containers[0].volumeMounts[-1].name]'
    prints '[true,1000740000,[2000]]' pod '.securityContext | [.runAsNonRoot, .runAsUser, .supplementalGroups]'
    prints 1000740000 pod '.volumes[0].csi.volumeAttributes["csi.cert-manager.io/fs-group"]'
done
prints '[null,["tls","tmp"]]' rendered StatefulSet coordinator '.spec.template.spec | [.serviceAccountName, [.volumes[].name]]'

step "nodes and the ctl pod get the store's keys, and nothing else does"
render --values tests/all-features.yaml --set store.keysSecret=keys | to_json >"$scratch/all.json"
for filter in '.volumes[]?.secret.secretName == "keys"' '.containers[0].volumeMounts[]?.mountPath == "/store-keys"' \
    '.containers[0].env[]?.value == "/store-keys/keys"'; do
    prints '["ringfleet-ctl","ringfleet-node"]' jq -c "[.[] | select(.spec.template.spec | $filter).metadata.name] | sort" "$scratch/all.json"
done

step "the chart sets the GPU switches"
render --set-json 'node.gpuSwitches={"hotPath": false, "nvshmemMoves": "stores", "safeMode": "on", "sharedKib": 99}' \
    --set 'node.extraEnv[0].name=OWN,node.extraEnv[0].value=kept' | to_json >"$scratch/all.json"
prints 'RINGFLEET_GPU_HOT_PATH=off RINGFLEET_NVSHMEM_MOVES=stores RINGFLEET_GPU_SAFE_MODE=on RINGFLEET_GPU_SHARED_KIB=99 OWN=kept' \
    rendered StatefulSet node "[$container.env[-5:][] | .name + \"=\" + .value] | join(\" \")"
refuses stealing render --set node.gpuSwitches.stealing=on
refuses hotpath render --set node.gpuSwitches.hotpath=off
refuses extraEnv render --set 'node.gpuSwitches.timing=off,node.extraEnv[0].name=RINGFLEET_GPU_TIMING,node.extraEnv[0].value=on'

step "the chart renders valid objects"
for values in helm/ringfleet/values.yaml tests/keyless-store.yaml tests/all-features.yaml; do
    helm lint --quiet --strict "${chart[@]}" --values "$values"
    render --values "$values" >"$scratch/all.yaml"
    # It warns of the custom resources, for which it has no schema.
    kubernetes-validate --quiet --strict -k 1.32 "$scratch/all.yaml"
done
to_json <"$scratch/all.yaml" >"$scratch/all.json"
prints '{"memory":"64Gi","nvidia.com/gpu":2}' rendered StatefulSet node "$container.resources.limits"
prints --devices=gpu:0,1 rendered StatefulSet node "$container.args[] | select(startswith(\"--devices\"))"
prints --fabric=nvshmem rendered StatefulSet node "$container.args[] | select(startswith(\"--fabric\"))"
prints --store=s3://backups/prod rendered StatefulSet node "$container.args[] | select(startswith(\"--store\"))"
prints s3-keys rendered Deployment ctl "$container.env[] | select(.name == \"AWS_ACCESS_KEY_ID\").valueFrom.secretKeyRef.name"
render --set store.claim=shared >"$scratch/claim.yaml"
kubernetes-validate --quiet --strict -k 1.32 "$scratch/claim.yaml"
prints 2 grep -c 'claimName: "shared"' "$scratch/claim.yaml"
prints example.com/ringfleet:20260101 rendered StatefulSet coordinator "$container.image"
prints example.com/actors:2 rendered Deployment ctl "$container.image"
prints prometheus rendered PodMonitor monitoring .metadata.labels.release
prints 6 rendered ConfigMap monitoring '.data | map(fromjson) | length'

step "the chart refuses nonsense"
for setting in image.repository= image.repository=ringfleet:1 coordinator.replicas=2 coordinator.leaseMs=5 \
    node.replicas=0 node.replica=3 node.gpus=9 node.gpus=all node.fabric=nccl node.drainSeconds=0 node.persistence.size=2GB \
    node.resources.limits.memory=lots 'node.resources.limits.nvidia\.com/gpu=1' clusterName=Prod log.format=xml \
    store.url=/folder store.url=s3://no-secret store.endpoint=minio:9000 node.serviceAccount.name=No \
    tls.provider=none tls.provider=cert-manager tls.trustedCa=ca.crt tls.days=1 monitoring.podMonitor.interval=5; do
    key=${setting%=*}
    refuses "${key##*[./]}" render --set "$setting"
done
refuses serviceAccount.create render --set node.serviceAccount.annotations.role=a

step "the gateway has only a client certificate, and needs TLS and credentials"
prints ringfleet-client-tls rendered Deployment gateway '.spec.template.spec.volumes[0].secret.secretName'
prints '[7480,7481]' rendered NetworkPolicy gateway '[.spec.ingress[0].ports[].port]'
prints '["http","http",7401]' rendered Deployment gateway \
    "$container | [.livenessProbe.httpGet.port, .readinessProbe.httpGet.port, (.ports[] | select(.name == \"http\").containerPort)]"
prints '["--http=0.0.0.0:7401","--idle-timeout=620s"]' rendered Deployment gateway "$container.args[2:4]"
prints '["--grpc=0.0.0.0:7481","--max-flight-mib=16"]' rendered Deployment gateway "$container.args[4:6]"
prints '[7480,7481]' rendered Service gateway '[.spec.ports[].port]'
refuses maxFlightMiB render --set gateway.grpc.maxFlightMiB=0
refuses idleTimeoutSeconds render --set gateway.idleTimeoutSeconds=0
refuses gateway.tlsSecret render --set gateway.enabled=true,gateway.tokensSecret=tokens
refuses gateway.tokensSecret render --set gateway.enabled=true,gateway.tlsSecret=tls
refuses allowedOrigins render --set 'gateway.allowedOrigins[0]=*'

step "a tenant's namespace gets its own certificate, and the gateway one for all tenants"
tenants=(--values tests/all-features.yaml --set 'tenants={shop,risk}')
in_shop() { jq -cr "[.[] | select(.metadata.namespace == \"shop\") | $1] | sort" "$scratch/tenants.json"; }
render "${tenants[@]}" --set tls.provider=chart,tls.issuerRef.name= | tee "$scratch/tenants.yaml" | to_json >"$scratch/tenants.json"
kubernetes-validate --quiet --strict -k 1.32 "$scratch/tenants.yaml"
prints '["ringfleet-cleanup","ringfleet-controller","ringfleet-issuer"]' in_shop '.subjects[]? | select(.namespace == "prod").name'
prints '["ringfleet-client-tls","ringfleet-context"]' in_shop 'select(.kind == "Secret" or .kind == "ConfigMap").metadata.name'
prints 3 grep -c -e --tenants=shop,risk "$scratch/tenants.yaml"
prints 1 grep -c 'secretName: ringfleet-all-tenants-tls' "$scratch/tenants.yaml"
render "${tenants[@]}" --set tls.issuerRef.kind=ClusterIssuer | to_json >"$scratch/tenants.json"
prints '["spiffe://ringfleet/test/client/ringfleet-client/tenant/shop"]' in_shop '.spec.uris[]?'
refuses ClusterIssuer render "${tenants[@]}"
for tenant in default prod Shop; do
    refuses tenants render --set "tenants={$tenant}"
done

step "a connector gets its manifest and its secrets, and the store only if it writes there"
prints 2000000 rendered ConfigMap connector-archive '.data["connector.yaml"] | fromjson.spec.sink.to.parquet.rows_max'
prints --store=s3://backups/prod rendered Deployment connector-archive "$container.args[] | select(startswith(\"--store\"))"
prints AWS_ACCESS_KEY_ID rendered Deployment connector-archive "$container.env[0].name"
prints '["RINGFLEET_TRACE_ONE_IN","KAFKA_USER"]' rendered Deployment connector-payments "[$container.env[].name]"
prints '["ringfleet-client-tls","kafka"]' rendered Deployment connector-payments '[.spec.template.spec.volumes[].secret.secretName | values]'
prints '["ringfleet.io/manifest","team"]' rendered Deployment connector-payments '.spec.template.metadata.annotations | keys'
refuses store.claim render --set-json 'connectors.a={"spec": {"sink": {"topic": "t", "to": {"parquet": {}}}}}'
prints '["at_least_once",false]' rendered ConfigMap connector-pager '.data["connector.yaml"] | fromjson.spec.sink | [.delivery, .envelope]'
prints '[null,1]' rendered ConfigMap connector-orders '.data["connector.yaml"] | fromjson.spec.source.routes[0].when.is'
refuses routes render --set-json 'connectors.a={"spec": {"source": {"kafka": {}, "set": "s", "routes": []}}}'
refuses delivery render --set-json 'connectors.a={"spec": {"sink": {"topic": "t", "delivery": "once", "to": {"webhook": {}}}}}'
refuses spec render --set 'connectors.a.secrets[0]=kafka'

step "a connector's manifest is passed on unchanged, and values that YAML may have changed are refused"
cat >"$scratch/connector.yaml" <<'END'
# Größe: "\n" and {{ .Values }} are text.
kind: Connector
spec: {source: {routes: [{when: {field: y, is: [NO, 0742, 9007199254740993]}, defaults: {fee: 1.10}}]}}
END
render --set-file "connectors.a.manifest=$scratch/connector.yaml" | to_json >"$scratch/connector.json"
jq -j '.[].data["connector.yaml"] | values' "$scratch/connector.json" | diff - "$scratch/connector.yaml"
printf -- '---\n{kind: Connector, spec: {sink: {to: {parquet: {}}}}}\n' >>"$scratch/connector.yaml"
refuses store.claim render --set-file "connectors.a.manifest=$scratch/connector.yaml"
prints 3 grep -c 'claimName: "shared"' <(render --set store.claim=shared --set-file "connectors.a.manifest=$scratch/connector.yaml")
refuses --set-file render --set connectors.a.manifest=connector.yaml
refuses connectors render --values tests/all-features.yaml --set-file "connectors.orders.manifest=$scratch/connector.yaml"
# routed ROUTE COMMAND...
routed() { "${@:2}" --values <(echo "connectors: {a: {spec: {source: {kafka: {}, set: s, routes: [$1]}}}}"); }
refuses "when.field is the boolean" routed '{when: {field: y, is: a}}' render
refuses "columns has the key false" routed '{columns: {n: count}}' render
render --set-json 'connectors.a={"spec": {"source": {"kafka": {"properties": {"check.crcs": true}}, "set": "s", "message": "M"}}}' >/dev/null
refuses "2^53" routed '{when: {field: id, is: 9007199254740993}}' render
refuses "2^53" routed '{when: {field: id, is: [-9007199254740993]}}' render
routed '{when: {field: id, is: ["NO", "0742", 9007199254740991]}, drop: true}' render | to_json >"$scratch/connector.json"
prints '{"drop":true,"when":{"field":"id","is":["NO","0742",9007199254740991]}}' \
    jq -c '.[].data["connector.yaml"] | values | fromjson.spec.source.routes[0]' "$scratch/connector.json"
routed '{when: {field: mcc, is: [0742, SE, NO]}, defaults: {drop: off}}' helm install test helm/ringfleet --set image.repository=example.com/ringfleet --dry-run=client |
    grep 'in quotes: .*defaults.drop .*when.is\[0\] .*when.is\[2\]$'

step "gateways sample, and spans go to the collector"
prints 1000000 rendered Deployment gateway "$container.env[0].value"
prints --otlp=http://collector:4318 rendered Deployment trace-exporter "$container.args[2]"
refuses otlpEndpoint render --set tracing.otlpEndpoint=collector:4318

step "every alert has a passing test and a runbook entry"
promtool test rules tests/alerts.yaml
rendered PrometheusRule monitoring .spec >"$scratch/rules.json"
promtool check rules "$scratch/rules.json"
prints '["prod/ringfleet"]' jq -c '[.groups[].rules[].expr | scan("job=\"(.*?)\"")[]] | unique' "$scratch/rules.json"
alerts=$(jq -r '.groups[].rules[].alert' "$scratch/rules.json")
diff <(echo "$alerts") <(sed -n 's/^ *- alertname: //p' tests/alerts.yaml)
diff <(echo "$alerts") <(sed -n 's/^## //p' ../docs/operate/runbook.md)

step "the dashboards match their generator"
mkdir "$scratch/dashboards"
python3 monitoring/dashboards.py "$scratch/dashboards"
diff -r helm/ringfleet/files/dashboards "$scratch/dashboards" || fail "run deploy/monitoring/dashboards.py"

step "the systemd units are valid"
for unit in systemd/*.service; do
    sed 's|/usr/local/bin/ringfleet|/bin/true|' "$unit" >"$scratch/${unit##*/}"
done
systemd-analyze verify --recursive-errors=no "$scratch"/*.service

step "alerts and dashboards use only documented metrics"
prints "" comm -23 <(grep -rohE 'ringfleet_\w+' helm/ringfleet/files | sed -E 's/_(bucket|count|sum)$//' | sort -u) \
    <(grep -oE 'ringfleet_\w+' ../docs/reference/metrics.md | sort -u)
step "passed"
