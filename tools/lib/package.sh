# The functions of tools/package, which sources this file after need.sh, cross.sh and workspace.sh.
#
# They read two variables: $out, the directory for packages, and $programs, the directory of
# programs that are already built. If $programs is empty, the functions build the programs, and the
# server with the file $profile, unless that is empty. The programs are for $arch; $emulator runs
# them, unless it is empty, and $strip strips them.

# check_programs KIND NAME...: fails, and says why, unless $programs has these programs, and they can
# start where a package of that kind is used.
check_programs() {
    local name file headers
    need_packages readelf=binutils >&2
    for name in "${@:2}"; do
        file=$programs/$name
        if [ ! -f "$file" ]; then
            echo "$file is missing; the directory of --programs needs: ${*:2}" >&2
        elif ! headers=$(readelf --program-headers "$file" 2>/dev/null) || ! $emulator "$file" --version >/dev/null; then
            echo "$file is no program that runs on this machine${emulator:+ with $emulator}" >&2
        elif [ "$1" = static ] && grep -qw INTERP <<<"$headers"; then
            echo "$file needs shared libraries, which the tarball and the image do not have;" \
                "leave out --programs, or link it with '-C target-feature=+crt-static'" >&2
        else
            continue
        fi
        return 1
    done
}

# build_programs KIND NAME...: builds these programs into $out/KIND; prints their directory. KIND is
# dynamic, or static for programs without shared libraries.
#
# Static programs contain glibc. musl, which is more usual in them, would need a Rust target and a C
# compiler of its own.
build_programs() {
    local name bin=$out/$1 target=${CARGO_TARGET_DIR:-target} flags=()
    if [ -n "$programs" ]; then
        check_programs "$@"
        echo "$programs"
        return 0
    fi
    if is_foreign "$arch"; then
        say "building static programs for $arch" >&2
        RUSTFLAGS="${RUSTFLAGS:-} -C target-feature=+crt-static" cross_cargo "$arch" build --release --quiet \
            -p quoin -p quoin-tools -p quoin-bench -p quoin-compare >&2
        echo "$target/$arch-unknown-linux-gnu/release"
        return 0
    fi
    # Only the last step, which links the program, gets the flags. So the libraries are built once.
    [ "$1" != static ] || flags=(-C target-feature=+crt-static)
    need_build_tools >&2
    say "building $1 programs" >&2
    mkdir -p "$bin"
    for name in "${@:2}"; do
        if [ "$name" = quoin ] && [ -n "$profile" ]; then
            cp "$(tools/lib/build-with-profile.sh "$profile" "${flags[@]}")" "$bin"
            continue
        fi
        case "$name" in
        quoin) cargo rustc --release --quiet -p quoin --bin quoin -- "${flags[@]}" ;;
        quoinctl) cargo rustc --release --quiet -p quoin-tools --bin quoinctl -- "${flags[@]}" ;;
        quoin-bench)
            # With all features, it has every load that its manual pages describe.
            cargo rustc --release --quiet -p quoin-bench --all-features --bin quoin-bench -- "${flags[@]}"
            ;;
        quoin-compare) cargo rustc --release --quiet -p quoin-compare --bin quoin-compare -- "${flags[@]}" ;;
        esac >&2
        cp "$target/release/$name" "$bin"
    done
    echo "$bin"
}

# all_programs: prints the names of the programs in the Debian package and the tarball. The directory of
# --programs need not have quoin-compare, which the README's build leaves out.
all_programs() {
    echo quoin quoinctl quoin-bench
    [[ -n $programs && ! -e $programs/quoin-compare ]] || echo quoin-compare
}

# library_archive: prints the Rust archive from which the C library is made. The directory of --programs
# need not have one, because the README's build leaves it out; then this prints nothing.
library_archive() {
    if [ -z "$programs" ]; then
        build_library "$arch"
    elif [ -e "$programs/libquoin_c.a" ]; then
        echo "$programs/libquoin_c.a"
    else
        echo "the C library is left out, because $programs has no libquoin_c.a;" \
            "'cargo build --profile library -p quoin-c' builds it" >&2
    fi
}

# add_documents BIN DIR: puts the manual pages, the completion scripts, the documentation and the
# licences into DIR. The programs in BIN generate the manual pages and the completion scripts.
add_documents() {
    local bin=$1 dir=$2 shell
    need_packages help2man=help2man >&2
    mkdir -p "$dir"/man "$dir"/completion/{bash,zsh,fish}
    $emulator "$bin/quoinctl" manual "$dir/man"
    $emulator "$bin/quoin-bench" manual --dir "$dir/man"
    help2man --no-info --version-string="$(workspace_version)" \
        --include tools/package.d/quoin.h2m --output "$dir/man/quoin.1" "$emulator $bin/quoin"
    $emulator "$bin/quoinctl" completion bash >"$dir/completion/bash/quoinctl"
    $emulator "$bin/quoinctl" completion zsh >"$dir/completion/zsh/_quoinctl"
    $emulator "$bin/quoinctl" completion fish >"$dir/completion/fish/quoinctl.fish"
    cp -r README.md LICENSE docs "$dir"
    third_party_licences >"$dir/THIRD-PARTY-LICENCES"
}

# crate_licences PACKAGE...: prints the licence texts of the crates that are linked into these packages.
crate_licences() {
    local name version terms source
    cargo tree --quiet "${@/#/--package=}" -e normal --prefix none --format '{p} | {l}' |
        sed -n 's/^\([^ ]*\) v\([^ ]*\) \((proc-macro) \)\{0,1\}| \(.*\)$/\1 \2 \4/p' | sort -u |
        while read -r name version terms; do
            printf '\n==== %s %s: %s ====\n\n' "$name" "$version" "$terms"
            for source in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name-$version"; do
                # Some crates contain C code with a licence of its own.
                find "$source" -type f \( -name 'LICEN[CS]E*' -o -name 'COPYING*' -o -name 'NOTICE*' \) \
                    -exec cat {} +
            done
        done
}

# third_party_licences: prints the licence texts of the crates that are linked into the programs and
# the C library, and of the dashboard's chart library.
third_party_licences() {
    crate_licences quoin quoin-tools quoin-bench quoin-compare quoin-c
    printf '\n==== uPlot: MIT ====\n\n'
    cat src/server/dashboard/page/vendor/LICENSE
}

# build_deb VERSION: builds the Debian packages, with debhelper.
build_deb() {
    local version=$1 archive bin program work=$out/deb build_profiles=
    need_packages dh=debhelper help2man=help2man
    bin=$(build_programs dynamic $(all_programs))
    archive=$(library_archive)
    say "building the Debian packages $version"
    # Only the new packages stay, so that quoin_*.deb names one file.
    rm -rf "$work" "$out"/{quoin,libquoin0,libquoin-dev}_*.deb
    mkdir -p "$work/programs"
    for program in $(all_programs); do cp "$bin/$program" "$work/programs"; done
    add_documents "$bin" "$work"
    if [ -n "$archive" ]; then
        tools/clients/c/install --archive "$archive" --libdir "lib/$(dpkg-architecture --query DEB_HOST_MULTIARCH)" \
            "$work/library/usr"
        crate_licences quoin-c >"$work/library/THIRD-PARTY-LICENCES"
    else
        build_profiles=pkg.quoin.nolibrary
    fi
    cp -r tools/package.d/debian tools/package.d/quoin.yml "$work"
    printf 'quoin (%s) unstable; urgency=medium\n\n  * Built from %s.\n\n -- %s  %s\n' \
        "$version" "$QUOIN_GIT_SHA" "$(sed -n 's/^Maintainer: //p' "$work/debian/control")" \
        "$(date -R -d "@$SOURCE_DATE_EPOCH")" >"$work/debian/changelog"
    (cd "$work" && DEB_BUILD_OPTIONS=noautodbgsym DEB_BUILD_PROFILES=$build_profiles debian/rules binary) \
        >"$out/deb.log" 2>&1 || {
        tail -n 20 "$out/deb.log" >&2
        return 1
    }
    ls "$out"/*_"$version"_*.deb
}

# stripped FROM TO: copies a program without its debug information, which takes most of the file and
# only adds line numbers to backtraces.
stripped() {
    "$strip" --strip-debug -o "$2" "$1"
}

# build_tarball VERSION: builds the tarball of the static programs and the C library.
build_tarball() {
    local archive bin name program work
    name=quoin-$1-linux-$arch
    work=$out/$name
    bin=$(build_programs static $(all_programs))
    archive=$(library_archive)
    say "building the tarball $name"
    rm -rf "$work"
    mkdir -p "$work/bin"
    for program in $(all_programs); do stripped "$bin/$program" "$work/bin/$program"; done
    add_documents "$bin" "$work"
    [ -z "$archive" ] || tools/clients/c/install --archive "$archive" --arch "$arch" "$work"
    cp tools/package.d/quoin.yml tools/package.d/debian/quoin.service "$work"
    tar -C "$out" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
        -czf "$out/$name.tar.gz" "$name"
    ls "$out/$name.tar.gz"
}

# build_image VERSION: writes the files of a container image, and builds it if podman or docker can.
build_image() {
    local bin builder work=$out/image tag=quoin:$1 platform=
    if is_foreign "$arch"; then
        work+=-$(debian_arch "$arch") tag+=-$(debian_arch "$arch")
        platform=" --platform linux/$(debian_arch "$arch")"
    fi
    bin=$(build_programs static quoin quoinctl)
    say "writing the files of the container image"
    rm -rf "$work"
    mkdir -p "$work/root/usr/bin" "$work/root/var/lib/quoin" "$work/root/tmp"
    stripped "$bin/quoin" "$work/root/usr/bin/quoin"
    stripped "$bin/quoinctl" "$work/root/usr/bin/quoinctl"
    # The names under which kubeadm and scripts for etcd's image call the programs.
    ln -s quoin "$work/root/usr/bin/etcd"
    ln -s quoinctl "$work/root/usr/bin/etcdctl"
    ln -s quoinctl "$work/root/usr/bin/etcdutl"
    # Operators and Talos call them by the paths that they have in etcd's image.
    mkdir -p "$work/root/usr/local/bin"
    ln -s ../../bin/quoin "$work/root/usr/local/bin/etcd"
    ln -s ../../bin/quoinctl "$work/root/usr/local/bin/etcdctl"
    ln -s ../../bin/quoinctl "$work/root/usr/local/bin/etcdutl"
    chmod 1777 "$work/root/tmp"
    chmod 700 "$work/root/var/lib/quoin"
    third_party_licences >"$work/root/THIRD-PARTY-LICENCES"
    cp LICENSE "$work/root"
    cp tools/package.d/Containerfile "$work"
    echo "$work"
    # The default format of podman has no health checks.
    for builder in "podman build --format docker" "docker build"; do
        if ${builder%% *} info >/dev/null 2>&1; then
            $builder$platform --quiet --tag "$tag" --file "$work/Containerfile" "$work" >/dev/null
            echo "the image $tag, for ${builder%% *}"
            return
        fi
    done
    echo "no image was built, because neither podman nor docker runs here; to build it elsewhere:"
    echo "  docker build$platform --tag $tag --file $work/Containerfile $work"
}

# build_chart VERSION: packs the Helm chart, with copies of the files to which it has links. Unlike
# `helm package`, tar gives equal files for equal sources.
build_chart() {
    say "building the Helm chart $1"
    tar -C tools --dereference --transform='s/^chart/quoin/' --sort=name --owner=0 --group=0 --numeric-owner \
        --mtime="@$SOURCE_DATE_EPOCH" -czf "$out/quoin-$1.tgz" chart
    ls "$out/quoin-$1.tgz"
}
