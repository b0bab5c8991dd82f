# Builds static programs for arm64 in CACHE/release, and a guest of virtual_machines.sh that runs from memory. Its packages are only
# unpacked, because configuring them would need an emulator. Run this in the workspace.
#
# Usage: arm64_image.sh CACHE
set -eu
cache=$1 target=aarch64-unknown-linux-gnu
mkdir -p "$cache"
rustup target add $target
CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc RUSTFLAGS='-C target-feature=+crt-static -C strip=symbols' \
    cargo build --quiet --target $target --target-dir "$cache/target" --package labrys --no-default-features
install -D -t "$cache/release/bin" "$cache/target/$target/debug/labrys" "$cache/target/$target/debug/labrys-store"

[ ! -e "$cache/initrd" ] || exit 0
root=$cache/root
rm -rf "$root" "$cache/user"
mmdebstrap --quiet --variant=extract --architectures=arm64 --skip=check/qemu bookworm "$root" \
    --include=linux-image-cloud-arm64,openssh-server,nftables,busybox,dash,coreutils
ssh-keygen -q -t ed25519 -N '' -f "$cache/user"
install -D -m 600 "$cache/user.pub" "$root/root/.ssh/authorized_keys"
ssh-keygen -q -t ed25519 -N '' -f "$root/etc/ssh/ssh_host_ed25519_key"
echo "10.9.0.1 $(cat "$root/etc/ssh/ssh_host_ed25519_key.pub")" > "$cache/known_hosts"
printf 'root:x:0:0::/root:/bin/sh\nsshd:x:1:1::/:/bin/false\n' > "$root/etc/passwd"
printf 'StrictModes no\nKexAlgorithms curve25519-sha256\n' > "$root/etc/ssh/sshd_config"
cat > "$root/init" <<'END'
#!/bin/dash
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
mkdir -p /proc /sys /dev /tmp /run/sshd
for program in mount find grep ip; do command -v $program || ln -s /bin/busybox /bin/$program; done
mount -t proc proc /proc; mount -t sysfs sysfs /sys; mount -t devtmpfs dev /dev; mount -t tmpfs tmpfs /tmp
modprobe -a virtio_pci virtio_net virtio-rng
ip link set lo up; ip address add 10.9.0.1/24 dev eth0; ip link set eth0 up
/usr/sbin/sshd -D -e
END
chmod +x "$root/init"
mv "$root"/boot/vmlinuz-* "$cache/kernel"
rm -rf "$root/usr/share"
depmod --basedir "$root" "$(ls "$root/lib/modules")"
(cd "$root" && find . | cpio --quiet --create --format=newc) > "$cache/draft"
rm -rf "$root"
mv "$cache/draft" "$cache/initrd"
