#!/usr/bin/env bash
# Controls one node of the cluster of cluster.sh. Its files survive a crash.
# usage: node.sh start|crash NUMBER, or node.sh run NUMBER COMMAND...
set -euo pipefail

action=$1 number=$2
name=node-$number root=$CLUSTER_DIR/node-$number

# The first process of the node. All others end with it.
init_pid() { pgrep --parent "$(cat "$root.pid")"; }

start() {
    local kind group
    rm -f "$root.pid"
    (
        while read -r kind group; do
            mkdir -p "$group/$name"
            # A control group without CPUs and memory nodes cannot have processes.
            [[ $kind != cpuset ]] || for file in cpuset.cpus cpuset.mems; do
                tee "$group/$file" <"$group/../$file" >/dev/null && tee "$group/$name/$file" <"$group/$file" >/dev/null
            done
            echo $BASHPID >"$group/$name/cgroup.procs"
        done <"$CLUSTER_DIR/cgroups"
        echo $BASHPID >"$root.pid"
        exec unshare --cgroup --ipc --mount --net --pid --uts --fork "$0" init "$number"
    ) >>"$root.log" 2>&1 </dev/null &
    until init_pid >/dev/null 2>&1; do
        kill -0 $!
        sleep 0.1
    done
    ip link add "$name" up master nodes type veth peer eth0 netns "$(init_pid)"
}

crash() {
    local pid
    pid=$(init_pid)
    ip link delete "$name"
    kill -KILL "$pid"
    while [[ -e /proc/$pid ]]; do sleep 0.1; done
}

connect() {
    until [[ $(ip -brief link) == *eth0* ]]; do sleep 0.1; done
    ip -batch - <<END
link set lo up
link set eth0 up
address add 172.31.0.$number/24 dev eth0
route add 10.96.0.0/16 dev eth0
$(for other in 1 2 3; do ((other == number)) || echo "route add 10.244.$other.0/24 via 172.31.0.$other"; done)
END
    echo 1 >/proc/sys/net/ipv4/ip_forward
    hostname "$name"
}

# Gives the node a root of its own. It shares the machine's programs, and cannot change its kernel settings.
isolate() {
    local kind group setting
    mkdir -p "$root"
    mount --bind "$root" "$root"
    cd "$root"
    mkdir -p dev etc/cni/net.d host pki proc run sys tmp tools usr var/lib/volumes/{1..8} var/log
    ln --symbolic --force --target-directory=. usr/{bin,lib,lib64,sbin}
    ln --symbolic --force --no-dereference /run var/run
    mount --bind --read-only /usr usr
    mount --bind --read-only "$KUBERNETES_TOOLS" tools
    mount --bind --read-only "$CLUSTER_DIR/pki" pki
    mount --types tmpfs run run
    mount --types tmpfs dev dev
    cp --archive /dev/{fd,full,null,random,tty,urandom,zero} dev
    mkdir dev/{pts,shm}
    mount --types devpts --options newinstance,ptmxmode=0666 devpts dev/pts
    ln --symbolic pts/ptmx dev
    ln --symbolic null dev/kmsg
    mount --types proc proc proc
    mount --bind --read-only proc/sys proc/sys
    # The kubelet would write these values, unless it finds them.
    for setting in kernel/keys/root_max{bytes=25000000,keys=1000000} kernel/panic{=10,_on_oops=1} vm/{overcommit_memory=1,panic_on_oom=0}; do
        echo "${setting#*=}" >run/setting
        cp run/setting "run/${setting//\//.}"
        mount --bind "run/${setting//\//.}" "proc/sys/${setting%=*}"
    done
    # These settings belong to the node's network namespace.
    mount --bind /proc/sys/net proc/sys/net
    mount --types sysfs --read-only sysfs sys
    mount --types tmpfs cgroups sys/fs/cgroup
    while read -r kind group; do
        mount --bind --mkdir "$group/$name" "sys/fs/cgroup/$kind"
    done <"$CLUSTER_DIR/cgroups"
    pivot_root . host
    export PATH=/tools/bin:/usr/sbin:/usr/bin
    umount --lazy /host
    mount --make-rshared /
}

configure() {
    echo 'root:x:0:0:root:/:/usr/bin/sh' >/etc/passwd
    echo '127.0.0.1 localhost' >/etc/hosts
    echo 'nameserver 172.31.0.254' >/etc/resolv.conf
    md5sum <<<"$name" | cut -c 1-32 >/etc/machine-id
    cp /usr/lib/os-release /etc
    jq --null-input --arg subnet "10.244.$number.0/24" '{cniVersion: "0.4.0", name: "test",
        plugins: [{type: "ptp", ipam: {type: "host-local", $subnet, routes: [{dst: "0.0.0.0/0"}]}}]}' >/etc/cni/net.d/test.conflist
    # The machine may not allow lowering OOM scores or raising limits, and its disk may be nearly full.
    cat >/etc/containerd.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
disable_apparmor = true
restrict_oom_score_adj = true
sandbox_image = "localhost/busybox:test"
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
END
    cat >/etc/kubelet.yaml <<END
kind: KubeletConfiguration
apiVersion: kubelet.config.k8s.io/v1beta1
authentication:
  x509:
    clientCAFile: /pki/ca.crt
cgroupDriver: cgroupfs
clusterDNS: [172.31.0.254]
clusterDomain: cluster.local
evictionHard:
  memory.available: 1Mi
failSwapOn: false
imageGCHighThresholdPercent: 100
makeIPTablesUtilChains: false
maxOpenFiles: $(ulimit -Hn)
oomScoreAdj: 0
volumeStatsAggPeriod: 20s
END
}

init() {
    connect
    isolate
    configure
    containerd --config=/etc/containerd.toml &
    until ctr --namespace=k8s.io images import /pki/busybox.tar; do sleep 0.5; done
    kube-proxy --kubeconfig=/pki/admin.kubeconfig --proxy-mode=nftables --cluster-cidr=10.244.0.0/16 \
        --conntrack-max-per-core=0 --oom-score-adj=0 &
    kubelet --config=/etc/kubelet.yaml --kubeconfig="/pki/$name.kubeconfig" --node-ip="172.31.0.$number" \
        --node-labels="topology.kubernetes.io/zone=zone-$number" --housekeeping-interval=20s &
    wait
}

case $action in
start | crash | init) "$action" ;;
run) nsenter --all --target="$(init_pid)" env PATH=/usr/bin "${@:3}" ;;
*) echo "unknown action $action: expected start, crash or run" >&2; exit 2 ;;
esac
