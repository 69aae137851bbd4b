# Installs Helm into a folder that clones share.
# shellcheck shell=bash

# The oldest version that the manual names, and a current one.
helm_versions=(3.14.4 4.2.0)

# helm_program VERSION
helm_program() {
    echo "${XDG_CACHE_HOME:-$HOME/.cache}/quoin/helm-$1/bin/helm"
}

# install_helm: prints the reason if it fails.
install_helm() {
    local version helm
    for version in "${helm_versions[@]}"; do
        helm=$(helm_program "$version")
        [ -x "$helm" ] ||
            micromamba create --quiet --yes --prefix "${helm%/bin/helm}" --override-channels \
                --channel conda-forge "kubernetes-helm=$version" >&2 ||
            { echo "it needs micromamba, and Helm $version from conda-forge"; return 1; }
    done
}
