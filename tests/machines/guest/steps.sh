# shellcheck shell=dash
# The steps of the scenarios, for BusyBox's shell. /acknowledged lists the keys, values and digests that the
# server must have.

quoinctl certs --dir /pki localhost >/dev/null
# AWS-LC seeds each process from the jitter of the CPU, which takes longer in emulation than a handshake
# may. With this device of virtual machines, it uses the kernel's generator instead.
truncate -s 4096 /dev/sysgenid
user=root cgroup=/sys/fs/cgroup
printf '%s\n' root:x:0:0::/:/bin/sh quoin:x:2379:2379::/:/bin/sh >/etc/passwd
touch /etc/group /acknowledged

fail() {
    echo "failed: $*"
    tail -n 10 /tmp/log
    exit 1
}

# with_tls COMMAND...: adds the flags with which a client reaches the server.
with_tls() {
    "$@" --endpoints https://localhost:2379 --cacert /pki/ca.crt --cert /pki/client.crt --key /pki/client.key
}

ctl() {
    with_tls quoinctl --dial-timeout 2m --command-timeout 2m "$@"
}

# bench LOAD [FLAG]...: fails if a request fails, a key is missing, or an event is lost or misplaced.
bench() {
    local report
    report=$(with_tls quoin-bench "$@" --quiet --timeout 120s 2>&1) || fail "quoin-bench $*: $report"
}

# Starts a server with its defaults and mTLS, and sets $server to the id of its process.
start() {
    chown -R "$user" /data /pki
    : >/tmp/log
    (
        echo 0 >"$cgroup/cgroup.procs"
        exec su "$user" -c 'exec /bin/quoin --data-dir /data/quoin --log-format console \
            --listen-client-urls https://127.0.0.1:2379 --advertise-client-urls https://localhost:2379 \
            --cert-file /pki/localhost.crt --key-file /pki/localhost.key \
            --trusted-ca-file /pki/ca.crt --client-cert-auth'
    ) >/tmp/log 2>&1 &
    server=$!
    until grep -q 'ready to serve' /tmp/log; do
        kill -0 "$server" || fail "the server did not start"
        sleep 0.5
    done
    ! grep 'uses epoll' /tmp/log || fail "the server does not use io_uring"
}

stop() {
    kill "$server"
    wait "$server" || fail "the server did not stop cleanly"
}

stop_and_check() {
    stop
    quoinctl data check /data/quoin >/tmp/log 2>&1 || fail "the files are damaged"
}

# Writes, reads and watches over both protocols. The compaction then causes a checkpoint, and frees pages.
load() {
    local target revision
    for target in quoin etcd; do
        bench mixed --target $target --keys 1000 --total 500 --warmup 0 --connections "$(nproc)" --in-flight 4
        bench mixed --target $target --keys 20 --total 40 --warmup 0 --connections 2 --in-flight 2 \
            --values objects --value-size 100k
        bench watch --target $target --connections "$(nproc)" --watches 4 --writers 2 --total 20
    done
    revision=$(ctl get any -w fields | awk '/"Revision"/ { print $3 }')
    ctl compaction --physical "$revision" >/dev/null
}

# write_keys TARGET LENGTH: writes batches of keys until one fails, and prints the keys of each acknowledged
# one. The keys are numbers; their length begins at LENGTH, and grows by two with each batch.
write_keys() {
    local length=$2
    while (bench put --target "$1" --key-size "$length" --keys 20 --total 20 --distribution sequential \
        --warmup 0 --connections 1 --in-flight 4 --allow-foreign-keys >>/tmp/write-errors); do
        # shellcheck disable=SC2046 # Each number is an argument.
        printf "%0${length}d\n" $(seq 0 19)
        length=$((length + 2))
    done
}

# write_values NAME: the same for single puts, of which it prints the values.
write_values() {
    local number=0
    while with_tls quoinctl put "values/$1/$number" "value-$1-$number" --dial-timeout 20s \
        --command-timeout 20s >/tmp/last-put 2>&1; do
        echo "value-$1-$number"
        number=$((number + 1))
    done
    cat /tmp/last-put >>/tmp/write-errors
}

# write_until_failure LENGTH: runs the three writers, each with keys of its own.
write_until_failure() {
    write_keys quoin "$1" &
    write_keys etcd $(($1 + 1)) &
    write_values "$1" &
    wait
}

# write_for_ever LENGTH: reports the acknowledged writes to the host, which cuts the power.
write_for_ever() {
    echo "acknowledged $(loaded_digest)"
    # This load keeps the disk busy, so that its cache has something to lose.
    bench put --keys 100 --key-size 28 --value-size 100k --connections 1 --in-flight 2 --duration 1800s &
    write_until_failure "$1" | while read -r line; do echo "acknowledged $line"; done
    fail "the writers have ended"
}

expect_acknowledged() {
    local missing
    ctl get '' --prefix --keys-only >/tmp/stored
    ctl get values/ --prefix --print-value-only >>/tmp/stored
    loaded_digest >>/tmp/stored
    missing=$(awk 'FILENAME == "/tmp/stored" { stored[$0] } !($0 in stored)' /tmp/stored /acknowledged | wc -l)
    [ "$missing" -eq 0 ] || fail "$missing acknowledged writes are missing"
    echo "the server has all $(wc -l </acknowledged) acknowledged writes"
}

survive_a_kill() {
    local line
    start
    load
    loaded_digest >>/acknowledged
    write_until_failure 30 >>/acknowledged &
    # Each writer gets three responses first.
    for line in '0\{34\}' '0\{35\}' value-30-2; do
        until grep -qx "$line" /acknowledged; do
            [ ! -s /tmp/write-errors ] || fail "a writer has ended: $(cat /tmp/write-errors)"
            sleep 0.2
        done
    done
    kill -KILL "$server"
    wait
    # The next server reads its files from the disk.
    echo 3 >/proc/sys/vm/drop_caches
    start
    expect_acknowledged
    cp /tmp/log /tmp/server-log
    stop_and_check
}

# Prints a digest of the pairs that `load` has written; the keys of the writers begin with more zeros.
loaded_digest() {
    ctl get "$(printf %024d 1)" "$(printf %024d 1000)" >/tmp/pairs
    [ -s /tmp/pairs ] && md5sum /tmp/pairs
}

# Checks that an empty server takes at most twice as much memory if huge pages are always on.
compare_huge_pages() {
    local mode
    for mode in madvise always; do
        echo $mode >/sys/kernel/mm/transparent_hugepage/enabled
        start
        ctl get any
        awk '/^RssAnon/ { print $2 }' "/proc/$server/status" >/tmp/$mode
        echo "transparent huge pages $mode: $(cat /tmp/$mode) KiB"
        stop
    done
    [ "$(cat /tmp/always)" -le $((2 * $(cat /tmp/madvise))) ] || fail "huge pages more than double the memory"
}

# Checks that --memory-mlock loads the tree file, although no client reads it.
expect_locked_tree() {
    local locked=0
    export ETCD_MEMORY_MLOCK=true
    start
    for _ in $(seq 120); do
        locked=$(awk '/^Locked/ { print $2 }' "/proc/$server/smaps_rollup")
        [ "$locked" -lt 1024 ] || break
        sleep 1
    done
    [ "$locked" -ge 1024 ] || fail "only $locked KiB of the tree file are locked"
    echo "$locked KiB of the tree file are locked"
    stop
}

# Makes later servers run as an unprivileged user, in a cgroup v2 with limits.
confine() {
    user=quoin cgroup=/sys/fs/cgroup/quoin
    echo +cpu +memory >/sys/fs/cgroup/cgroup.subtree_control
    mkdir $cgroup
    echo 512M >$cgroup/memory.max
    echo 200000 100000 >$cgroup/cpu.max
}

expect_confined() {
    grep "budgets for 512 MiB.*cgroup" /tmp/server-log || fail "the server has not seen its memory limit"
}

expect_kernel() {
    uname -r | grep -q "^$1\." || fail "this is not Linux $1"
}

expect_page_kib() {
    grep -q "^KernelPageSize: *$1 kB" /proc/self/smaps || fail "the pages do not have $1 KiB"
}

# threads_on CPU: prints the names of the server's threads that may run on this CPU.
threads_on() {
    local task mask
    for task in /proc/"$server"/task/*; do
        mask=$(awk '$1 == "Cpus_allowed:" { print $2 }' "$task/status")
        [ $((0x${mask:-0} >> $1 & 1)) -eq 0 ] || grep -v '^iou-' "$task/comm" || true
    done | sort -u | xargs
}

# expect_threads CPU NAMES: waits until only these threads may run on the CPU.
expect_threads() {
    for _ in $(seq 20); do
        [ "$(threads_on "$1")" != "$2" ] || return 0
        sleep 1
    done
    fail "CPU $1 has the threads '$(threads_on "$1")' instead of '$2'"
}

# The siblings are adjacent, and each socket has eight CPUs.
follow_the_cpuset() {
    echo +cpuset >/sys/fs/cgroup/cgroup.subtree_control
    cgroup=/sys/fs/cgroup/pod
    mkdir $cgroup
    start
    expect_threads 0 quoin-replica
    expect_threads 1 ''
    expect_threads 2 quoin-log
    echo 2-11 >$cgroup/cpuset.cpus
    expect_threads 2 quoin-replica
    expect_threads 3 ''
    expect_threads 4 quoin-log
    ctl put key value >/dev/null
    grep 'CPU layout' /tmp/log
    stop
    cgroup=/sys/fs/cgroup
}

use_isolated_cpus() {
    ETCD_CORES=13-15 start
    expect_threads 13 'quoin-log quoin-replica'
    expect_threads 0 ''
    ctl put key value >/dev/null
    stop
}

# `start` fails if the server falls back to epoll.
lock_little_memory() {
    user=quoin
    ETCD_FRONTS=20 start
    stop
}
