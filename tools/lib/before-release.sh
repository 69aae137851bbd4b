# shellcheck shell=bash
# The checks of `tools/test --release`, which sources this file. They take hours, mostly to build.

# kubernetes_programs: prints the folder of Kubernetes' programs; installs them if it can.
kubernetes_programs() {
    local folder=${QUOIN_KUBERNETES:-$PWD/build/kubernetes/bin}
    [ -n "${QUOIN_KUBERNETES:-}" ] || [ -x "$folder/kube-apiserver" ] ||
        micromamba create --quiet --yes --prefix "${folder%/bin}" --channel conda-forge \
            'kubernetes-server=1.34' 'kubernetes-client=1.34' >&2 || return 1
    echo "$folder"
}

test_static_programs() {
    tools/package tarball image && tests/package/static
}

# Runs the binaries of both tarballs, which earlier checks have built, on emulated machines.
test_machines() {
    local tarball
    tarball=build/packages/quoin-$(workspace_version)-linux
    tests/machines/run --x86_64 "$tarball-x86_64/bin" --aarch64 "$tarball-aarch64/bin"
}

# test_beside_old_archiver COMMIT
test_beside_old_archiver() {
    local old
    old=$(tools/lib/release.sh "$1") || return 1
    QUOIN_OTHER_QUOINCTL=$old/quoinctl run_tests commands contenders::
}

# release_checks PROGRAMS: the folder is the one into which cargo builds the release programs.
release_checks() {
    local kubernetes
    RUSTDOCFLAGS="-D warnings" check "documentation" cargo doc --workspace --all-features --no-deps --quiet
    check_if advisories tools/lib/supply-chain.sh tools/lib/supply-chain.sh --advisories
    check "the build of the release programs" build_release --bin quoinctl
    check "the quickstart's load, with the release programs" quickstart --programs "$1"
    check "regressions since the last release" tools/compare --rows release
    check_if "the dashboard with a million keys under load" tests/dashboard/run \
        tests/dashboard/run "$1" --load
    check_if "the Debian packages" tests/package/run tests/package/run "$1"
    if kubernetes=$(kubernetes_programs); then
        check "a control plane of Kubernetes" tests/kubernetes/run "$1/quoin" "$kubernetes"
        check "its move from etcd and back" tests/kubernetes/move "$1" build/bin "$kubernetes"
        check "its deleted objects, brought back" tests/kubernetes/undo "$1" "$kubernetes"
        check "its cache after a restore" tests/kubernetes/restore "$1" "$kubernetes"
    else
        skip Kubernetes "install micromamba, or set QUOIN_KUBERNETES to the directory of its binaries"
    fi
    check "upgrades from the releases, their clients, and long misbehaviour" \
        run_tests "releases conformance" --ignored --test-threads=1 --skip=record_a_release
    check "the requests of an idle archiver" run_tests commands --ignored an_idle_store
    check "an archiver beside that of release 0.10.0" test_beside_old_archiver 1b0f7d45
    check "the moves from etcd 3.5 and 3.6" tests/migration/run
    check_if "coverage-guided fuzzing" tools/lib/fuzz.sh tools/lib/fuzz.sh "${QUOIN_TEST_BUDGET:-1}"
    check_if miri tools/lib/miri.sh tools/lib/miri.sh
    check "the tarball and the container image" test_static_programs
    check "the packages and tests for arm64" tests/machines/arm64
    check "other kernels, arm64, 16 CPUs and a power loss" test_machines
    check "the README on Debian testing" tests/machines/debian-testing
    check_if "kubeadm and the Helm chart, by the manual" tests/kubernetes/kubeadm/run \
        tests/kubernetes/kubeadm/run build/packages/image build/bin
    check "installing from a git URL" tests/package/from-git
    check "the bugs that the simulator must find" env -u QUOIN_SIM_SECONDS tests/sim/drill/run
}
