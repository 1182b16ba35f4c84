# Replaces a drill that enters a rig, and is its only process outside the namespaces. Ends with the drill's
# exit code. In: INSIDE (a script for the first process inside), where cgroups of version 2 are mounted,
# then the drill and its arguments. SIGTERM, SIGINT and SIGHUP are passed on. If this process is killed, all
# processes, mounts and networks in the namespaces end with it.
inside=$1 cgroups=$2
shift 2

# Removes the cgroups of one rig, deepest first. One that still has a process remains.
remove() {
    for group in "$cgroups/requorum-rig-$1"-*; do
        [ -d "$group" ] && find "$group" -depth -type d -exec rmdir {} + 2>/dev/null
    done
}

# Removes what is left of earlier rigs that were killed. A group is named after the process id of its rig.
for group in "$cgroups"/requorum-rig-*; do
    rig=${group##*/requorum-rig-}
    rig=${rig%%-*}
    [ -d "/proc/$rig" ] || remove "$rig"
done

hand_on() {
    told=yes
    first=$(cat "/proc/$space/task/$space/children" 2>/dev/null)
    # Without a first process inside there is nothing to end in order.
    # shellcheck disable=SC2086  # one number, or none
    kill -TERM $first 2>/dev/null || kill -KILL "$space" 2>/dev/null
}

space=0
setpriv --pdeathsig KILL \
    unshare --net --mount --pid --fork --kill-child --mount-proc --propagation private \
    sh -c "$inside" rig "$@" &
space=$!
trap hand_on TERM INT HUP
while
    told=
    wait "$space"
    code=$?
    [ -n "$told" ]
do :; done

for _ in 1 2 3 4 5 6 7 8 9 10; do
    remove $$
    [ -n "$(find "$cgroups" -maxdepth 1 -name "requorum-rig-$$-*")" ] || break
    sleep 0.1
done
exit "$code"
