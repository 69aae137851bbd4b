# shellcheck shell=bash
# Downloads the packages of other releases of Debian, from the mirror that this machine uses.

# The directory for downloads and what is made of them, which clones share.
machines_cache=${XDG_CACHE_HOME:-$HOME/.cache}/quoin/machines

debian_mirror() {
    # shellcheck disable=SC2016 # apt expands it.
    apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p | grep . || {
        echo "this test needs Debian, and the package lists of 'apt-get update'" >&2
        return 1
    }
}

# use_suite SUITE DEBIAN_ARCH: points apt in this shell at that suite. The machine's lists stay as they are.
use_suite() {
    local state=$machines_cache/apt-$1-$2 mirror
    mirror=$(debian_mirror)
    mkdir -p "$state/lists/partial" "$state/sources.list.d"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $1 main" >"$state/sources.list"
    cat >"$state/apt.conf" <<END
APT { Architecture "$2"; Architectures "$2"; Sandbox::User "$(id -un)"; };
Dir { Cache "$state"; State "$state"; State::status "/dev/null"; };
Dir::Etc { SourceList "$state/sources.list"; SourceParts "$state/sources.list.d"; };
END
    export APT_CONFIG=$state/apt.conf
    apt-get update -qq
}

# unpack_package NAME DIR
unpack_package() {
    mkdir -p "$2"
    (cd "$2" && apt-get download -qq "$1" && dpkg-deb --extract ./*.deb . && rm ./*.deb)
}
