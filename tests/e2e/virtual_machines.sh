# Debian guests under QEMU's software emulation, with systemd, sshd and chrony. Run this as PID 1 of new namespaces; it exits when its
# standard input closes, which destroys the guests. They never change the image that guest_image.sh has built in CACHE.
#
# Usage: virtual_machines.sh DIRECTORY COUNT CACHE
set -eu
directory=$1 count=$2 cache=$3

cp -p "$cache/user" "$cache/known_hosts" "$directory"
ip link set lo up
ip link add switch type bridge stp_state 0 forward_delay 0 mcast_snooping 0
ip address add 10.9.0.254/24 dev switch
ip link set switch up
if [ -e "$cache/image" ]; then
    console=ttyS0 is_up='systemctl is-active --quiet chrony'
    set -- qemu-system-x86_64 -cpu max -m 768 -drive "file=$cache/image,format=raw,if=virtio,snapshot=on"
else
    # The guest of arm64_image.sh.
    console=ttyAMA0 is_up=true
    set -- qemu-system-aarch64 -machine virt -cpu cortex-a57 -m 1536
fi
# With random addresses (no `norandmaps`), QEMU translates a program anew each time that it starts.
for i in $(seq "$count"); do
    ip tuntap add "to-vm$i" mode tap
    ip link set "to-vm$i" master switch up
    TMPDIR=$directory "$@" -accel tcg -nodefaults -display none -serial "file:$directory/console$i.log" \
        -kernel "$cache/kernel" -initrd "$cache/initrd" -append "root=/dev/vda rw console=$console quiet mitigations=off norandmaps" \
        -device virtio-rng-pci \
        -netdev "tap,id=net,ifname=to-vm$i,script=no,downscript=no" -device "virtio-net-pci,netdev=net,mac=52:54:00:00:00:0$i,romfile=" < /dev/null &
done
for i in $(seq "$count"); do
    deadline=$(($(date +%s) + 600))
    until ssh -n -o BatchMode=yes -o ConnectTimeout=20 -o UserKnownHostsFile="$directory/known_hosts" -i "$directory/user" "root@10.9.0.$i" \
        "$is_up" 2> "$directory/first$i"; do
        [ "$(date +%s)" -lt "$deadline" ] || { cat "$directory/first$i" "$directory/console$i.log" >&2; exit 1; }
        sleep 2
    done
done
echo ready
read -r _ || true
