# shellcheck shell=bash
# Boots Debian's kernels in QEMU, without a network card. tests/machines/run sources this file, and sets
# the variables that describe the machine.
# shellcheck disable=SC2154

# The kernel modules that a guest loads.
modules=(crc32c_generic virtio_pci virtio_blk ext4 xfs)

# archive DIR: prints the directory as a part of an initramfs.
archive() {
    (cd "$1" && find . | cpio --quiet --create --format=newc --owner=0:0)
}

# prepare_kernel DIR: downloads the kernel of $suite and $flavour, and packs its modules with BusyBox.
prepare_kernel() (
    local new=$work/kernel package release module
    use_suite "$suite" "$(debian_arch "$arch")"
    package=$(apt-cache depends "linux-image-$flavour" | awk '/Depends: linux-image-/ { print $2; exit }')
    release=${package#linux-image-}
    unpack_package "$package" "$new/package"
    unpack_package busybox-static "$new/busybox"
    install -D "$(find "$new/busybox" -path '*/bin/busybox')" "$new/root/bin/busybox"

    [ -d "$new/package/lib" ] || ln -s usr/lib "$new/package/lib"
    # depmod reads every module, and most are drivers of other devices.
    find "$new/package/lib/modules/$release/kernel/drivers" -mindepth 1 -maxdepth 1 \
        ! -name block ! -name virtio -exec rm -r {} +
    depmod --basedir "$new/package" "$release"
    mkdir "$new/root/modules"
    modprobe --dirname "$new/package" --set-version "$release" --show-depends --all "${modules[@]}" |
        awk '$1 == "insmod" && !seen[$2]++ { print $2 }' | nl --number-format=rz |
        while read -r order module; do
            xz --decompress --stdout --force "$module" >"$new/root/modules/$order.ko"
        done

    mkdir -p "$1"
    archive "$new/root" >"$1/base.cpio"
    mv "$new/package/boot/vmlinuz-$release" "$1/vmlinuz"
    rm -r "$new"
)

# prepare_guest BINARIES: creates the files of the guest in $work/root, and its empty disk.
prepare_guest() {
    local name
    kernel=$machines_cache/$suite-$flavour
    [ -f "$kernel/vmlinuz" ] || prepare_kernel "$kernel"
    install -D --target-directory "$work/root" tests/machines/guest/*
    for name in quoin quoinctl quoin-bench; do
        install -D "$1/$name" "$work/root/bin/$name"
        # A static binary has no libraries.
        { ldd "$1/$name" 2>/dev/null || true; } | sed -n 's|^[^/]*\(/[^ ]*\) .*|\1|p' |
            xargs --no-run-if-empty cp --parents --dereference --target-directory "$work/root"
    done
    truncate --size 4G "$work/disk"
    case $file_system in
    ext4) mkfs.ext4 -q "$work/disk" ;;
    xfs) mkfs.xfs -q -s "size=$sector_bytes" "$work/disk" ;;
    esac
}

# boot DRIVE STEPS: runs a line of the functions in guest/steps.sh, and prints the console. The id of
# QEMU's process is in $work/qemu.pid.
boot() {
    local board console
    case $arch in
    x86_64) board=(-machine q35 -cpu "Westmere,+rdrand") console=ttyS0 ;;
    aarch64) board=(-machine "virt,gic-version=3" -cpu neoverse-n1) console=ttyAMA0 ;;
    esac
    echo "$2" >"$work/root/scenario"
    archive "$work/root" | cat "$kernel/base.cpio" - >"$work/initramfs"
    # Emulated CPUs stall for seconds, which the kernel's checks would take for broken hardware.
    timeout --foreground 30m "qemu-system-$arch" "${board[@]}" -accel tcg -smp "$cpus" -m 4G \
        -nodefaults -nic none -display none -serial stdio -no-reboot -pidfile "$work/qemu.pid" \
        -drive "id=disk,if=none,format=raw,file=$1" \
        -device "virtio-blk-pci,drive=disk,logical_block_size=$sector_bytes,physical_block_size=$sector_bytes" \
        -kernel "$kernel/vmlinuz" -initrd "$work/initramfs" \
        -append "console=$console quiet panic=-1 mitigations=off cryptomgr.notests nowatchdog no_timer_check tsc=reliable $kernel_flags" \
        </dev/null | sed --unbuffered 's/\r$//'
}
