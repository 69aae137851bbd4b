# Functions for the other scripts: they check for required programs and install missing ones.

# The scripts start servers and clients of their own. Settings in the caller's environment, such as
# ETCD_CONFIG_FILE or QUOINCTL_ENDPOINTS, would lead these to real data.
unset "${!ETCD_@}" "${!ETCDCTL_@}" "${!QUOINCTL_@}"

# say TEXT...: prints the title of a section.
say() {
    printf '\n== %s\n' "$*"
}

# need_packages COMMAND=PACKAGE ...: installs the Debian package of each missing command. A package
# without commands is named by the absolute path of one of its files.
need_packages() {
    local missing=() pair
    for pair in "$@"; do
        [[ $pair = /* && -e ${pair%%=*} ]] || command -v "${pair%%=*}" >/dev/null 2>&1 || missing+=("${pair#*=}")
    done
    [ "${#missing[@]}" -gt 0 ] || return 0
    say "installing ${missing[*]}"
    local as_root=()
    if [ "$(id -u)" -ne 0 ]; then
        command -v sudo >/dev/null 2>&1 || {
            echo "missing: ${missing[*]}; install them (this needs root, and there is no sudo)" >&2
            return 1
        }
        as_root=(sudo)
    fi
    command -v apt-get >/dev/null 2>&1 || {
        echo "missing: ${missing[*]}; there is no apt-get here, install them by hand" >&2
        return 1
    }
    "${as_root[@]}" apt-get update -qq &&
        "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "${missing[@]}" >/dev/null
}

# need_build_tools: installs a linker, make for the bundled liburing and jemalloc, and git, which the
# build of glommio calls; fails if there is no cargo.
need_build_tools() {
    command -v cargo >/dev/null 2>&1 || {
        echo "missing: a Rust toolchain (1.100 or later); https://rustup.rs installs one" >&2
        return 1
    }
    need_packages cc=build-essential make=build-essential git=git
}

# need_python: fails unless python3 can import quoin's Python client. Debian's is too old for that.
need_python() {
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null || {
        echo "missing: Python 3.15 or later, as python3; conda-forge and python.org have it" >&2
        return 1
    }
}

# need_test_tools: also installs protoc for the etcd client library.
need_test_tools() {
    need_build_tools && need_packages protoc=protobuf-compiler
}

# need_c_tools: installs what makes the C library, and what builds programs with it.
need_c_tools() {
    need_packages cc=build-essential c++=build-essential make=build-essential ld.bfd=binutils \
        pkg-config=pkg-config cmake=cmake
}

# need_c_linter: installs clang-tidy, and the headers of gRPC, which a benchmark includes.
need_c_linter() {
    need_packages clang-tidy-22=clang-tidy-22 c++=build-essential /usr/include/grpcpp/grpcpp.h=libgrpc++-dev
}

# go_program NAME VERSION PACKAGE MODULE: builds one of etcd's programs into build/bin.
# `go install` refuses these packages, because their modules contain replace directives. So this
# function creates a new module that requires MODULE, and builds PACKAGE there.
go_program() {
    local name=$1 version=$2 package=$3 module=$4
    local work=build/peers/$name stamp="$package@$version"
    if [ -x "build/bin/$name" ] && [ "$(cat "$work/built" 2>/dev/null)" = "$stamp" ]; then
        return 0
    fi
    say "building $stamp" >&2
    mkdir -p build/bin "$work"
    printf 'module peers/%s\n\ngo 1.27\n\nrequire %s %s\n' "$name" "$module" "$version" \
        >"$work/go.mod"
    rm -f "$work/go.sum"
    (cd "$work" && go build -mod=mod -buildvcs=false -o "../../bin/$name" "$package") \
        >"$work/build.log" 2>&1 || {
        tail -n 5 "$work/build.log" >&2
        return 1
    }
    echo "$stamp" >"$work/built"
}

# go_client: builds tests/conformance/go, which uses etcd's own client, and the journal of quoin's Go
# client into build/bin.
go_client() {
    local source=tests/conformance/go work=build/peers/conformance stamp
    stamp=$(cat "$source"/go.mod "$source"/go.sum "$source"/*.go "$source"/streams/*.go | sha256sum)
    say "building the programs over etcd's own client" >&2
    mkdir -p build/bin "$work"
    (cd "$source" && go build -buildvcs=false -o ../../../build/bin/conformance . &&
        go build -buildvcs=false -o ../../../build/bin/conformance-streams ./streams &&
        cd ../../.. && ln -sf conformance build/bin/conformance-native &&
        go -C tools/clients/go/tests build -race -buildvcs=false -o "$PWD/build/bin" ./journal ./driver) \
        >"$work/build.log" 2>&1 || {
        tail -n 5 "$work/build.log" >&2
        return 1
    }
    echo "$stamp" >"$work/built"
}

# need_promtool: puts promtool into build/bin. Debian's package prometheus is only unpacked, because
# installing it would start a server on this machine.
need_promtool() {
    [ ! -x build/bin/promtool ] || return 0
    mkdir -p build/bin
    if command -v promtool >/dev/null 2>&1; then
        ln -sf "$(command -v promtool)" build/bin/promtool
        return
    fi
    say "unpacking promtool" >&2
    local work=build/peers/promtool package=prometheus
    rm -rf "$work"
    mkdir -p "$work"
    [ "$(id -u)" -ne 0 ] || apt-get update -qq >&2
    # From Debian 13 on, promtool has a package of its own.
    ! apt-cache show promtool >/dev/null 2>&1 || package=promtool
    (cd "$work" && apt-get download -qq "$package" && dpkg-deb --extract ./*.deb .) >&2 &&
        mv "$work/usr/bin/promtool" build/bin && rm -r "$work"
}

# need_proxy NAME: puts haproxy or nginx into build/bin. Debian's package and the libraries that it lacks are only
# unpacked, because installing it would start a server on this machine.
need_proxy() {
    [ ! -x "build/bin/$1" ] || return 0
    mkdir -p build/bin
    if command -v "$1" >/dev/null 2>&1; then
        ln -sf "$(command -v "$1")" "build/bin/$1"
        return
    fi
    say "unpacking $1" >&2
    local work=build/$1 packages package
    rm -rf "$work"
    mkdir -p "$work"
    [ "$(id -u)" -ne 0 ] || apt-get update -qq >&2
    mapfile -t packages < <(apt-get install --simulate --no-install-recommends "$1" |
        awk '$1 == "Inst" && $2 ~ /^lib/ { print $2 }')
    (cd "$work" && apt-get download -qq "$1" "${packages[@]}") >&2 || return 1
    for package in "$work"/*.deb; do
        dpkg-deb --extract "$package" "$work" && rm "$package" || return 1
    done
    cat >"build/bin/$1" <<'END'
#!/bin/sh
name=$(basename "$0")
root=$(dirname "$0")/../$name
for libraries in "$root"/usr/lib/*-linux-*; do
    export LD_LIBRARY_PATH="$libraries"
done
exec "$root/usr/sbin/$name" "$@"
END
    chmod +x "build/bin/$1"
}

# conda_package NAME: installs a package of conda-forge into build/NAME.
conda_package() {
    local conda
    conda=$(command -v micromamba || command -v mamba || command -v conda) || {
        echo "installing $1 needs micromamba" >&2
        return 1
    }
    say "installing $1" >&2
    "$conda" create --quiet --yes --prefix "$PWD/build/$1" --override-channels --channel conda-forge "$1" >&2
}

# need_traefik: puts Traefik into build/bin. Debian has none, so it comes from conda-forge.
need_traefik() {
    [ ! -x build/bin/traefik ] || return 0
    mkdir -p build/bin
    conda_package traefik && ln -sf "$PWD/build/traefik/bin/traefik" build/bin
}

# need_minio: puts an S3 server into build/bin. Debian has none, so it comes from conda-forge.
need_minio() {
    [ ! -x build/bin/minio ] || return 0
    mkdir -p build/bin
    local found
    if ! found=$(command -v minio); then
        conda_package minio-server || return 1
        found=$PWD/build/minio-server/bin/minio
    fi
    ln -sf "$found" build/bin/minio
}

# need_valkey: puts Valkey and its load tool into build/bin, under the names of Redis.
need_valkey() {
    [ ! -x build/bin/redis-server ] || return 0
    mkdir -p build/bin
    conda_package valkey-server && ln -sf "$PWD"/build/valkey-server/bin/redis-{server,benchmark} build/bin
}

# need_aws: puts the AWS command line into build/bin. The tests compare what profiles mean to it.
need_aws() {
    [ ! -x build/bin/aws ] || return 0
    say "installing the AWS command line" >&2
    mkdir -p build/bin
    python3 -m venv build/aws >&2 &&
        build/aws/bin/pip install --quiet --disable-pip-version-check awscli==1.46.3 >&2 &&
        ln -sf "$PWD/build/aws/bin/aws" build/bin/aws
}
