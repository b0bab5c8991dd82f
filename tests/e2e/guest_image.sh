# Builds the disk image of the guests of virtual_machines.sh in CACHE, unless it is there.
#
# Usage: guest_image.sh COUNT CACHE
set -eu
count=$1 cache=$2
[ ! -e "$cache/image" ] || exit 0
root=$cache/root
rm -rf "$cache"
mkdir -p "$cache"
# The guests run the programs that were built here, so they get this machine's release if it is a Debian one.
suite=$(. /etc/os-release; [ "$ID" = debian ] && echo "$VERSION_CODENAME" || echo stable)
mmdebstrap --quiet --variant=minbase "$suite" "$root" \
    --include=linux-image-cloud-amd64,systemd-sysv,udev,openssh-server,iptables,nftables,iproute2,fuse3,kmod,procps,chrony
ssh-keygen -q -t ed25519 -N '' -f "$cache/user"
install -D -m 600 "$cache/user.pub" "$root/root/.ssh/authorized_keys"
printf 'UsePAM no\nMaxStartups 100\n' > "$root/etc/ssh/sshd_config.d/test.conf"
printf 'allow\nlocal stratum 10 orphan\nmakestep 1 -1\n' > "$root/etc/chrony/chrony.conf"
for i in $(seq "$count"); do
    printf '[Match]\nMACAddress=52:54:00:00:00:0%s\n[Network]\nAddress=10.9.0.%s/24\n' "$i" "$i" > "$root/etc/systemd/network/$i.network"
    echo "server 10.9.0.$i minpoll 1 maxpoll 1" >> "$root/etc/chrony/chrony.conf"
    echo "10.9.0.$i $(cut -d ' ' -f 1,2 < "$root/etc/ssh/ssh_host_ed25519_key.pub")" >> "$cache/known_hosts"
done
chroot "$root" systemctl --quiet enable systemd-networkd
chroot "$root" systemctl --quiet mask systemd-networkd-wait-online getty.target timers.target e2scrub_reap ldconfig
cp "$root"/boot/vmlinuz-* "$cache/kernel"
cp "$root"/boot/initrd.img-* "$cache/initrd"
# Otherwise a boot empties /tmp, where the tests put the nodes.
: > "$root/etc/tmpfiles.d/tmp.conf"
mkfs.ext4 -q -d "$root" "$cache/draft" 2G
rm -rf "$root"
mv "$cache/draft" "$cache/image"
