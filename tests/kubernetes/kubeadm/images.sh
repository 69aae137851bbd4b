# Packs container images into $work/images, from which each machine imports them. There is no registry.
# shellcheck shell=bash

# pack_image ROOT CONFIG NAME...: packs a folder in the format of `docker save`. CONFIG is JSON.
pack_image() {
    local parts=${work:?}/image-parts digest
    mkdir -p "$parts" "$work/images"
    tar -C "$1" -cf "$parts/layer.tar" .
    digest=sha256:$(sha256sum "$parts/layer.tar" | cut -d' ' -f1)
    jq -n --arg architecture "$(dpkg --print-architecture)" --argjson config "$2" --arg digest "$digest" \
        '{os: "linux", $architecture, $config, rootfs: {type: "layers", diff_ids: [$digest]}}' \
        >"$parts/config.json"
    jq -n '[{Config: "config.json", Layers: ["layer.tar"], RepoTags: $ARGS.positional}]' --args "${@:3}" \
        >"$parts/manifest.json"
    tar -C "$parts" -cf "$work/images/${3##*/}.tar" manifest.json config.json layer.tar
    rm -r "$parts"
}

# libraries_of PROGRAM...: prints their shared libraries, and the loader, which ldd may leave out.
libraries_of() {
    readelf --program-headers "$@" | sed -n 's/.*program interpreter: \(.*\)]/\1/p'
    # ldd fails for static programs.
    { ldd "$@" 2>/dev/null || true; } | awk '$2 == "=>" { print $3 }'
}

# pack_programs NAME ENTRYPOINT PROGRAM...: packs programs with their shared libraries. ENTRYPOINT is JSON.
pack_programs() {
    local root=$work/image-root library
    mkdir -p "$root/bin"
    cp "${@:3}" "$root/bin"
    for library in $(libraries_of "${@:3}" | sort -u); do
        cp --dereference --parents "$library" "$root"
    done
    pack_image "$root" "{\"Env\": [\"PATH=/bin\"], \"Entrypoint\": $2}" "$1"
    rm -r "$root"
}

# default_image VERSION COMPONENT: prints the name under which kubeadm looks for an image.
default_image() {
    "${cache:?}/kubernetes-$1/bin/kubeadm" config images list --kubernetes-version "v$1" | grep "/$2:"
}

# pack_kubernetes VERSION
pack_kubernetes() {
    local program
    for program in kube-apiserver kube-controller-manager kube-scheduler; do
        pack_programs "$(default_image "$1" "$program")" null "$cache/kubernetes-$1/bin/$program"
    done
    # Before an upgrade, kubeadm runs this image with -v, and waits for its end.
    # shellcheck disable=SC2016 # The shell in the image expands it.
    pack_programs "$(default_image "$1" pause)" \
        '["busybox", "sh", "-c", "[ \"$1\" = -v ] || exec busybox sleep 1000000", "pause"]' \
        "$(find "$cache/debian" -path '*bin/busybox')"
}

# pack_etcd VERSION: packs etcd for this version of Kubernetes.
pack_etcd() {
    pack_programs "$(default_image "$1" etcd)" null "${etcd:?}"/{etcd,etcdctl,etcdutl}
}

# pack_quoin NAME...: packs quoin's image, with the variables and the volume of its Containerfile.
pack_quoin() {
    local config
    config=$(jq --raw-input --slurp '{
        Env: [scan("[A-Z_]+=\\S+")],
        Volumes: {(capture("\nVOLUME (?<path>\\S+)").path): {}}
    }' "${image:?}/Containerfile")
    pack_image "$image/root" "$config" "$@"
}
