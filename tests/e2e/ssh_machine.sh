# Boots one machine of ssh_machines.sh, also after it was unplugged. DIRECTORY/initNUMBER gets the PID of its first process.
#
# Usage: ssh_machine.sh DIRECTORY NUMBER SSHD
set -eu
directory=$1 i=$2 sshd=$3
# It shares the real kernel, so it must not be able to reboot.
unshare --net --mount --pid --fork --kill-child --mount-proc setpriv --bounding-set -sys_boot sh -c "
    mount -t tmpfs tmpfs /run && mkdir /run/sshd && mount --bind '$directory/disk$i' '$directory/machine' &&
    mount -t tmpfs tmpfs '$directory/.cache' &&
    '$sshd' -E '$directory/sshd$i.log' -f '$directory/sshd$i.conf' && while sleep 1000; do :; done" < /dev/null > /dev/null 2>> "$directory/sshd$i.log" &
until init=$(pgrep -P $!); do
    kill -0 $!
    sleep 0.02
done
echo "$init" > "$directory/init$i"
ip link add "to-vm$i" type veth peer name eth0 address "02:00:00:00:00:0$i" netns "$init"
ip link set "to-vm$i" master switch up
nsenter --target "$init" --net ip -batch - <<END
link set lo up
address add 10.9.0.$i/24 dev eth0
address add 172.31.0.$i/24 dev eth0
address add fd09::$i/64 dev eth0 nodad
link set eth0 up
END
