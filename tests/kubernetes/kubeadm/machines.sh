# Machines that can run a kubelet. Machine N has the name nodeN, the address 10.0.0.N, the root folder
# $work/nodeN, and namespaces and control groups of its own. `boot` is its first process.
# shellcheck shell=bash

controllers=(cpu cpuacct cpuset memory devices freezer blkio pids)

create_switch() {
    ip link add switch up type bridge
}

# cgroup_of_test CONTROLLER: prints the folder of the machines' groups, below the group of this script.
cgroup_of_test() {
    local own
    own=$(sed -En "s/^[0-9]+:([a-z_]+,)*$1(,[a-z_]+)*://p" "/proc/$$/cgroup")
    echo "/sys/fs/cgroup/$1$own/$(basename "${work:?}")"
}

# create_cgroups MACHINE
create_cgroups() {
    local controller group
    for controller in "${controllers[@]}"; do
        group=$(cgroup_of_test "$controller")
        mkdir -p "$group/node$1"
    done
    # A new cpuset has neither cores nor memory.
    for group in "$(cgroup_of_test cpuset)"{,"/node$1"}; do
        cat "$group/../cpuset.cpus" >"$group/cpuset.cpus"
        cat "$group/../cpuset.mems" >"$group/cpuset.mems"
    done
    # With the default weight, all machines together would get the processor time of one other thread.
    echo 4096 >"$(cgroup_of_test cpu)/cpu.shares"
}

# join_cgroups MACHINE: moves the calling subshell into the groups of a machine.
join_cgroups() {
    local controller
    for controller in "${controllers[@]}"; do
        echo "$BASHPID" >"$(cgroup_of_test "$controller")/node$1/cgroup.procs"
    done
}

# remove_cgroups: waits until the machines' processes have ended, and removes their groups.
remove_cgroups() {
    local controller group
    for controller in "${controllers[@]}"; do
        group=$(cgroup_of_test "$controller")
        [ ! -d "$group" ] || eventually find "$group" -depth -type d -delete 2>/dev/null
    done
}

# on MACHINE COMMAND...: runs a command on a machine, as root in /root.
on() (
    join_cgroups "$1"
    exec nsenter --target "$(cat "$work/node$1.pid")" --mount --net --pid --uts --ipc --cgroup --root --wd \
        env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin KUBECONFIG=/etc/kubernetes/admin.conf "${@:2}"
)

# use_kubernetes MACHINE VERSION: installs kubeadm, the kubelet and kubectl on a machine.
use_kubernetes() {
    on "$1" ln -sf "/opt/kubernetes-$2"/bin/{kubeadm,kubelet,kubectl} /usr/local/bin
}

# write_files MACHINE VERSION: fills the root folder of a machine.
write_files() {
    local root=$work/node$1
    mkdir -p "$root"/{etc/{cni/net.d,containerd,kubernetes/manifests},root/docs,var/{lib,log},tmp}
    cp -a /etc/{passwd,group,os-release,alternatives} "$root/etc"
    printf '127.0.0.1 localhost\n10.0.0.%s node%s\n' "$1" "$1" >"$root/etc/hosts"
    touch "$root/etc/resolv.conf"
    tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
    # A node is not ready without a network for pods.
    cat >"$root/etc/cni/net.d/pods.conf" <<JSON
{"cniVersion": "0.4.0", "name": "pods", "type": "ptp",
 "ipam": {"type": "host-local", "subnet": "10.1.$1.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}
JSON
    cat >"$root/etc/containerd/config.toml" <<TOML
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$(default_image "$2" pause)"
restrict_oom_score_adj = true
disable_apparmor = true
cni.bin_dir = "/opt/debian/usr/lib/cni"
TOML
    cp -r docs/examples "$root/root/docs"
    install -D -t "$root/programs/bin" "${here:?}/systemctl" "${image:?}/root/usr/bin/quoinctl" \
        "${etcd:?}"/{etcdctl,etcdutl}
    ln -s /opt/debian/usr/bin/{containerd,containerd-shim-runc-v2,ctr} /opt/debian/usr/sbin/runc \
        "$root/programs/bin"
}

# start_machine MACHINE VERSION: starts a machine with this version of Kubernetes, and with all images.
start_machine() {
    local archive
    write_files "$1" "$2"
    create_cgroups "$1"
    (
        join_cgroups "$1"
        exec unshare --mount --net --pid --uts --ipc --cgroup --fork --kill-child \
            "$here/boot" "$work/node$1" "${cache:?}" "${controllers[@]}"
    ) &
    eventually test -e "$work/node$1/var/log/containerd.log"
    pgrep --parent $! >"$work/node$1.pid"
    ip link add "port$1" up master switch type veth peer name eth0 netns "$(cat "$work/node$1.pid")"
    on "$1" ip -batch - <<COMMANDS
link set lo up
link set eth0 up
address add 10.0.0.$1/24 dev eth0
route add default via 10.0.0.254
COMMANDS
    use_kubernetes "$1" "$2"
    eventually on "$1" ctr version
    for archive in "$work"/images/*.tar; do
        on "$1" ctr --namespace k8s.io images import - <"$archive"
    done
}
