#!/bin/sh
# The first process of a peer's host, in its new namespaces. It mounts the file systems, says "up",
# and then runs the lines of its standard input.
# Usage: box.sh NAME FOLDER DISK HIERARCHY...
set -eu
[ $$ = 1 ] || { echo "box.sh is started by scripts/bench/race, in namespaces of its own" >&2; exit 2; }
name=$1 folder=$2 disk=$3
shift 3
hostname "$name"

# This private copy of the mount table must not keep the disks of other test hosts in use.
others=$(awk -v disk="$disk" -v folder="$folder/" '
  $2 ~ "^/(var|run|tmp|srv|home|media)/" && $2 != disk && index(folder, $2 "/") != 1 { print $2 }
' /proc/mounts | sort -r)
[ -z "$others" ] || umount --lazy --no-canonicalize $others 2>/dev/null || :

mount -t tmpfs -o mode=755 tmpfs /run
for place in /tmp /opt /root /dev/shm; do
  mount -t tmpfs tmpfs $place
done
mount --bind "$disk/var" /var
mount -t overlay -o "lowerdir=/etc,upperdir=$disk/etc,workdir=$disk/etc-work" overlay /etc

# In the cgroup namespace, the root of each hierarchy is the host's own group.
umount --lazy /sys
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs tmpfs /sys/fs/cgroup
for hierarchy; do
  options=$hierarchy
  [ "$hierarchy" != systemd ] || options=none,name=systemd
  mkdir "/sys/fs/cgroup/$hierarchy"
  mount -t cgroup -o "$options" cgroup "/sys/fs/cgroup/$hierarchy"
done

# Of the kernel's settings, only those of this network namespace can be written.
mkdir /run/net
mount --bind /proc/sys/net /run/net
mount --bind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys
mount --move /run/net /proc/sys/net
# A kubelet insists on these values. It reads them from plain files, and so changes nothing.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  file=/run/sysctl-$(basename ${setting%=*})
  echo ${setting#*=} > "$file"
  mount --bind "$file" /proc/sys/${setting%=*}
done
mount -o remount,bind,ro /
mount --make-rshared /

if [ -w /proc/sys/vm/swappiness ] || [ -w /usr ] || [ -n "$(ip route show default)" ]; then
  echo "the host can change this machine, or has a default route" >&2
  exit 1
fi
echo 1 > /proc/sys/net/ipv4/ip_forward
cd /var
echo up
exec tini-static -- sh
