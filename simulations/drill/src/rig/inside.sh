# The first process in the namespaces of a rig. In: the drill and its arguments. It creates the network
# switch of all hosts, starts the drill, passes signals on to it, and waits for orphans: a host's namespaces
# exist until every process that entered them was waited for.
set -e
# The drill creates the hosts' disks, and not only root reads them.
umask 022
ip link set lo up
# Without an address of its own, a bridge takes that of a port, and changes it when that host goes.
ip link add br0 address 02:00:0a:4d:00:01 type bridge
ip addr add 10.77.0.1/24 dev br0
ip link set br0 up
set +e
"$@" &
drill=$!
# Without a handler, the first process of a namespace receives no signals.
trap 'told=yes; kill -TERM "$drill" 2>/dev/null' TERM INT HUP
while
    told=
    wait "$drill"
    code=$?
    [ -n "$told" ]
do :; done
exit "$code"
