#!/usr/bin/env bash
# Runs a command next to a Kubernetes cluster of three nodes in three zones, each with a kubelet, containerd and
# kube-proxy. The cluster lives in namespaces that have no route to the outside, and ends with the command.
#
# usage: KUBERNETES_TOOLS=DIR cluster.sh COMMAND...
#
# The command gets KUBECONFIG, CLUSTER_DIR for its files, and node.sh as CLUSTER_NODE. It needs root and version 1 of
# control groups. Network policies are not enforced, and volumes are directories.
set -euo pipefail
here=$(dirname "$(realpath "$0")")

# Outside the namespaces: creates the state, and removes it when they have ended.
supervise() {
    [[ -d /sys/fs/cgroup/memory ]] || { echo "version 1 of control groups is required" >&2; exit 1; }
    CLUSTER_DIR=$(mktemp --directory --tmpdir saturn-kubernetes-XXXXXX)
    export CLUSTER_DIR CLUSTER_NODE=$here/node.sh KUBECONFIG=$CLUSTER_DIR/pki/admin.kubeconfig PATH=$KUBERNETES_TOOLS/bin:$PATH
    # The nodes' control groups are below those of this process, so its limits apply to them.
    awk -F: -v name="${CLUSTER_DIR##*/}" '{ sub("name=", "", $2); sub("/$", "", $3); kind = $2 ? $2 : "unified"
        print kind, "/sys/fs/cgroup/" kind $3 "/" name }' /proc/self/cgroup >"$CLUSTER_DIR/cgroups"
    local status=0 group
    trap : INT TERM
    unshare --net --mount --pid --fork --kill-child --mount-proc "$0" --inside "$@" || status=$?
    while read -r _ group; do
        [[ ! -d $group ]] || retry find "$group" -depth -type d -delete
    done <"$CLUSTER_DIR/cgroups"
    if ((status)); then
        rm -rf "$CLUSTER_DIR"/node-*/var/lib "$CLUSTER_DIR"/*.tar
        echo "the logs are in $CLUSTER_DIR" >&2
    else
        rm -rf "$CLUSTER_DIR"
    fi
    return "$status"
}

retry() {
    local deadline=$((SECONDS + 180))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < deadline)) || { "$@"; return; }
        sleep 0.5
    done
}

# usage: identity NAME SUBJECT ALTERNATIVE_NAMES
identity() {
    openssl req -x509 -CA ca.crt -CAkey ca.key -newkey rsa:2048 -noenc -out "$1.crt" -keyout "$1.key" -subj "$2" \
        -addext "subjectAltName=$3" -addext basicConstraints=critical,CA:FALSE 2>/dev/null
    jq --null-input --arg name "$1" '{
        apiVersion: "v1", kind: "Config", "current-context": "test",
        contexts: [{name: "test", context: {cluster: "test", user: $name}}],
        clusters: [{name: "test", cluster: {server: "https://172.31.0.254:6443", "certificate-authority": "ca.crt"}}],
        users: [{name: $name, user: {"client-certificate": "\($name).crt", "client-key": "\($name).key"}}]}' >"$1.kubeconfig"
}

create_identities() (
    mkdir "$CLUSTER_DIR/pki" && cd "$CLUSTER_DIR/pki"
    openssl req -x509 -newkey rsa:2048 -noenc -out ca.crt -keyout ca.key -subj /CN=kubernetes 2>/dev/null
    identity admin /O=system:masters/CN=admin DNS:admin
    identity apiserver /CN=apiserver IP:172.31.0.254,IP:10.96.0.1,DNS:kubernetes,DNS:kubernetes.default.svc
    for number in 1 2 3; do
        identity "node-$number" "/O=system:nodes/CN=system:node:node-$number" "IP:172.31.0.$number"
    done
)

daemon() { "$@" >>"$CLUSTER_DIR/$1.log" 2>&1 & }

start_control_plane() {
    local pki=$CLUSTER_DIR/pki
    ip -batch - <<END
link set lo up
link add nodes up type bridge
address add 172.31.0.254/24 dev nodes
route add 10.96.0.0/16 via 172.31.0.1
$(for number in 1 2 3; do echo "route add 10.244.$number.0/24 via 172.31.0.$number"; done)
END
    daemon etcd --data-dir="$CLUSTER_DIR/etcd" --unsafe-no-fsync
    daemon kube-apiserver --advertise-address=172.31.0.254 --etcd-servers=http://127.0.0.1:2379 --allow-privileged \
        --authorization-mode=Node,RBAC --service-cluster-ip-range=10.96.0.0/16 --kubelet-preferred-address-types=InternalIP \
        --{tls-cert-file,service-account-key-file}="$pki/apiserver.crt" \
        --{tls-private-key-file,service-account-signing-key-file}="$pki/apiserver.key" \
        --service-account-issuer=https://kubernetes.default.svc --client-ca-file="$pki/ca.crt" \
        --kubelet-client-certificate="$pki/admin.crt" --kubelet-client-key="$pki/admin.key"
    retry kubectl get --raw=/readyz
    local shared=(--kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0)
    daemon kube-scheduler "${shared[@]}"
    daemon kube-controller-manager "${shared[@]}" --root-ca-file="$pki/ca.crt" --flex-volume-plugin-dir="$CLUSTER_DIR/flex"
    printf '. {\n bind 172.31.0.254\n kubernetes cluster.local {\n  kubeconfig %s\n }\n}\n' "$KUBECONFIG" >"$CLUSTER_DIR/Corefile"
    daemon coredns -conf "$CLUSTER_DIR/Corefile"
}

create_volumes() {
    jq --null-input '{apiVersion: "v1", kind: "List", items: [
        {apiVersion: "storage.k8s.io/v1", kind: "StorageClass", provisioner: "kubernetes.io/no-provisioner",
         volumeBindingMode: "WaitForFirstConsumer",
         metadata: {name: "local", annotations: {"storageclass.kubernetes.io/is-default-class": "true"}}},
        (range(1; 4) as $node | range(1; 9) as $volume |
         {apiVersion: "v1", kind: "PersistentVolume", metadata: {name: "node-\($node)-\($volume)"}, spec: {
            storageClassName: "local", accessModes: ["ReadWriteOnce"], capacity: {storage: "1Ti"},
            local: {path: "/var/lib/volumes/\($volume)"},
            nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [
                {key: "kubernetes.io/hostname", operator: "In", values: ["node-\($node)"]}]}]}}}})]}' |
        kubectl create --filename=- >/dev/null
}

if [[ ${1:-} != --inside ]]; then
    supervise "$@"
    exit
fi
create_identities
start_control_plane
create_volumes
# BusyBox is the pause image, and serves the metrics of the test's applications.
mkdir -p "$CLUSTER_DIR/busybox/bin"
cp "$(command -v busybox)" "$CLUSTER_DIR/busybox/bin/"
"$here/image.sh" localhost/busybox:test "$CLUSTER_DIR/busybox" '["/bin/busybox", "sleep", "inf"]' >"$CLUSTER_DIR/pki/busybox.tar"
for number in 1 2 3; do "$CLUSTER_NODE" start "$number"; done
retry kubectl wait node/node-{1,2,3} --for=condition=Ready
"${@:2}"
