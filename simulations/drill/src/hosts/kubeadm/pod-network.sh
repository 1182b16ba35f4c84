#!/bin/sh
# pod-network.sh N NODE-IP...: gives the Nth of these nodes a bridge for pods (10.244.N.0/24), routes to the pods of the
# others, and units for kube-proxy and cluster DNS. It runs before containerd starts.
set -eu
own=$1 number=0
shift
printf '[plugins."io.containerd.grpc.v1.cri".cni]\nbin_dir = "/usr/lib/cni"\n' >>/etc/containerd/config.toml
cat >/etc/cni/net.d/10-drill.conflist <<JSON
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
  "hairpinMode": true, "ipam": {"type": "host-local", "subnet": "10.244.$own.0/24"}}]}
JSON
sysctl -qw net.ipv4.ip_forward=1
for node; do
    [ "$number" = "$own" ] || ip route add "10.244.$number.0/24" via "$node"
    number=$((number + 1))
done
nft 'add table ip pods; add chain ip pods out { type nat hook postrouting priority 100; }
    add rule ip pods out ip saddr 10.244.0.0/16 ip daddr != 10.244.0.0/16 masquerade'

unit() {
    printf '[Unit]\nStartLimitIntervalSec=0\n[Service]\nRestart=always\nRestartSec=2\nExecStart=/usr/local/bin/%s\n' "$*" \
        >"/etc/systemd/system/$1.service"
}
# The limits of conntrack are those of the whole machine, so kube-proxy must leave them alone.
unit kube-proxy --kubeconfig=/etc/kubernetes/admin.conf --proxy-mode=nftables --masquerade-all \
    --conntrack-max-per-core=0 --conntrack-min=0 --oom-score-adj=0
unit coredns -conf /etc/Corefile
printf '.:53 {\n kubernetes cluster.local in-addr.arpa {\n  kubeconfig /etc/kubernetes/admin.conf\n }\n}\n' >/etc/Corefile
