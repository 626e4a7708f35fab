#!/bin/bash
# Starts a one-node Kubernetes, runs a command on it, and removes everything: node.sh TOOLS COMMAND...
# It needs root and cgroup v1. TOOLS has the programs from conda-forge in bin/, and Debian's unpacked in debian/.
#
# The node has its own namespaces and child cgroups, and no route out. The machine's root file system, /sys and /proc/sys
# are read-only for it. That prevents accidents; a privileged pod could still undo it.
# COMMAND starts in the writable directory $KUBE, which has the logs. Pods start once it has imported the image local/pause:1.
set -euo pipefail

# retry SECONDS COMMAND...
retry() {
    local end=$((SECONDS + $1))
    until "${@:2}" &> /dev/null; do
        ((SECONDS < end)) || { "${@:2}"; return; }
        sleep 1
    done
}

start() {
    setsid "$@" >> "$KUBE/$1.log" 2>&1 < /dev/null &
}

# Ending unshare ends the node's first process, and with it all others.
remove_node() {
    for job in $(jobs -pr); do
        disown "$job"
        kill -KILL "$job"
    done
    for group in "${groups[@]}"; do retry 30 find "$group" -depth -type d -delete; done
    rm -rf --one-file-system "$KUBE"
}

# Runs this script again in new namespaces, and below the caller's cgroups, whose limits still apply.
enter_node() {
    [ -d /sys/fs/cgroup/memory ] || { echo "the node needs cgroup v1" >&2; exit 2; }
    TOOLS=$(realpath "${1:?usage: node.sh TOOLS COMMAND...}")
    KUBE=$(mktemp -d) groups=()
    trap remove_node EXIT
    while IFS=: read -r _ kind path; do
        kind=${kind#name=}
        parent=/sys/fs/cgroup/${kind:-unified}$path
        mkdir "$parent/kube-$$"
        groups+=("$parent/kube-$$")
        [ "$kind" != cpuset ] || cp "$parent"/cpuset.{cpus,mems} "$parent/kube-$$"
        # On a busy machine, all pods together would otherwise get the share of one process.
        [ ! -e "$parent/kube-$$/cpu.shares" ] || echo 4096 > "$parent/kube-$$/cpu.shares"
    done < /proc/self/cgroup
    mapfile -t settings < <(env | grep -E '^HOLDFAST_(BIN=|TEST_)')
    (
        for group in "${groups[@]}"; do echo 0 > "$group/cgroup.procs"; done
        exec env -i PATH="$PATH" TOOLS="$TOOLS" KUBE="$KUBE" "${settings[@]}" \
            unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc bash "$0" "$@"
    ) <&0 &
    wait $!
}

confine() {
    mount --bind "$KUBE" "$KUBE"
    cd "$KUBE"
    mkdir tmp lib log cni
    mount -t tmpfs run /run
    for directory in tmp lib log; do mount --bind $directory /var/$directory; done
    mount --bind /dev/null /dev/kmsg
    mount -o remount,bind,ro /
    # A user namespace may mount proc only while an uncovered one exists. Nothing uses this one.
    mkdir -m 700 /run/uncovered
    mount --mkdir -t proc proc /run/uncovered/proc
    for path in /proc/sys/*; do [ "$path" = /proc/sys/net ] || mount --bind -o ro "$path" "$path"; done
    # Some of these are common to all network namespaces.
    [ ! -d /proc/sys/net/netfilter ] || mount --bind -o ro /proc/sys/net/netfilter /proc/sys/net/netfilter
    # The kubelet insists on these values. It gets plain files that show them, and the machine keeps its own.
    for it in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1,keys/root_max{keys=1000000,bytes=25000000}}; do
        file=$(mktemp)
        echo "${it#*=}" > "$file"
        mount --bind -o ro "$file" "/proc/sys/${it%=*}"
    done
    umount -l /sys
    mount -t sysfs sysfs /sys
    mount -o remount,bind,ro /sys
    # New mounts show only the node's own cgroups.
    mount -t tmpfs cgroups /sys/fs/cgroup
    while IFS=: read -r _ kind _; do
        [ -z "$kind" ] || mount --mkdir -t cgroup -o "$kind" cgroup "/sys/fs/cgroup/${kind#name=}"
    done < /proc/self/cgroup
    # Shared with pods only: unshare has cut the ties to the machine's mounts.
    mount --make-rshared /
}

create_network() {
    hostname node
    ip link set lo up
    # Without an address of its own, a bridge changes it as pods come and go.
    ip link add pods address 02:00:00:00:00:01 type bridge
    ip address add "$NODE_IP/16" dev pods
    ip link set pods up
    ip route add "$SERVICES" dev pods
    echo 1 > /proc/sys/net/ipv4/ip_forward
    cat > cni/pods.conf << END
{"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "bridge": "pods", "hairpinMode": true,
 "ipam": {"type": "host-local", "subnet": "$PODS", "routes": [{"dst": "$SERVICES", "gw": "$NODE_IP"}]}}
END
    # As in many clusters, an answer can be 30 s old. Nothing is forwarded.
    cat > Corefile << END
. {
    bind $NODE_IP
    errors
    kubernetes cluster.local in-addr.arpa {
        kubeconfig $KUBECONFIG
        ttl 30
    }
    cache 30
}
END
}

configure() {
    local certificate=(openssl req -x509 -newkey rsa:2048 -nodes)
    "${certificate[@]}" -subj /CN=ca -keyout ca.key -out ca.pem -addext keyUsage=keyCertSign 2> openssl.log
    "${certificate[@]}" -subj /CN=node -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE \
        -addext "subjectAltName=IP:$NODE_IP,IP:${SERVICES%.*}.1,DNS:kubernetes.default.svc" 2> openssl.log
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" > tokens.csv
    cat > kubeconfig << END
apiVersion: v1
kind: Config
current-context: it
contexts: [{name: it, context: {cluster: it, user: it, namespace: holdfast}}]
users: [{name: it, user: {token: "$token"}}]
clusters: [{name: it, cluster: {server: "https://$NODE_IP:6443", certificate-authority: $KUBE/ca.pem}}]
END
    cat > containerd.toml << END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "local/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "$TOOLS/debian/usr/lib/cni", conf_dir = "$KUBE/cni"}
END
    cat > kubelet.yaml << END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
volumePluginDir: $KUBE/flex
clusterDNS: [$NODE_IP]
clusterDomain: cluster.local
resolvConf: ""
oomScoreAdj: $(cat /proc/self/oom_score_adj)
failSwapOn: false
makeIPTablesUtilChains: false
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100 # A deleted image could not be pulled again.
END
}

start_kubernetes() {
    local controller=(--kubeconfig kubeconfig --leader-elect=false --secure-port 0)
    start containerd --config containerd.toml
    start etcd --data-dir /run/etcd
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$NODE_IP" --service-cluster-ip-range "$SERVICES" \
        --tls-cert-file cert.pem --tls-private-key-file key.pem --token-auth-file tokens.csv --authorization-mode RBAC --allow-privileged \
        --service-account-issuer https://node --service-account-{,signing-}key-file=key.pem --kubelet-preferred-address-types InternalIP
    retry 300 ctr version
    retry 300 kubectl get --raw /readyz
    start kube-controller-manager "${controller[@]}" --root-ca-file ca.pem --flex-volume-plugin-dir flex
    start kube-scheduler "${controller[@]}"
    start kubelet --config kubelet.yaml --kubeconfig kubeconfig --node-ip "$NODE_IP"
    start coredns
    retry 300 kubectl wait node/node --for condition=Ready
    # With these zeros, it leaves the settings of connection tracking alone. Masquerading works without br_netfilter.
    start kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --masquerade-all --oom-score-adj "$(cat /proc/self/oom_score_adj)" \
        --conntrack-{max-per-core,tcp-timeout-established,tcp-timeout-close-wait}=0
    retry 300 kubectl --server "https://${SERVICES%.*}.1" get --raw /readyz
}

if [ $$ != 1 ] || [ -z "${KUBE:-}" ]; then
    enter_node "$@"
    exit
fi

PODS=10.99.0.0/16 NODE_IP=10.99.0.1 SERVICES=10.98.0.0/24
export HOME=$KUBE TMPDIR=$KUBE/tmp KUBECONFIG=$KUBE/kubeconfig CONTAINERD_NAMESPACE=k8s.io
export PATH=$TOOLS/bin:$TOOLS/debian/usr/bin:$TOOLS/debian/usr/sbin:$PATH
confine
create_network
configure
trap 'tail -n 5 "$KUBE"/*.log >&2' EXIT
start_kubernetes
trap - EXIT
# Not exec: this shell reaps the node's orphans.
"${@:2}" <&0 &
wait $!
