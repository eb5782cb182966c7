#!/bin/sh
# The first process of a rig, in its new namespaces: mounts the file systems and becomes systemd.
# Usage: boot.sh DISK SYSTEM IMAGES [MEMINFO]
set -eu
[ $$ = 1 ] || { echo "boot.sh is started by scripts/rig, in namespaces of its own" >&2; exit 2; }
cd "$1"
options="lowerdir=$2,upperdir=upper,workdir=work"
# Without a disk of its own, a sync in the rig would wait for all that this machine has written.
mountpoint -q . || options="volatile,$options"
rm -rf work/work  # A mark in it forbids a second volatile mount.
mount -t overlay overlay -o "$options" root
mount --bind var root/var  # Podman's overlay storage cannot lie on an overlay
# Tests grant folders in these two, and few kernels can map the ids of an overlay.
for folder in home srv; do
  mkdir -p $folder
  mount --bind $folder root/$folder
done
if [ -d "$2/srv/apt" ]; then  # It is a bare system's repository.
  mkdir -p root/srv/apt
  mount --bind -o ro "$2/srv/apt" root/srv/apt
fi
cd root
mkdir -p opt/images old
mount --bind -o ro "$3" opt/images

# Of the kernel's settings, only those of the rig's own network namespace can be written.
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs run
# The kernel lets a rootless container mount proc only if one with nothing over it exists.
mkdir -m 700 run/rig
mkdir run/rig/proc
mount -t proc proc run/rig/proc
cat proc/sys/kernel/random/uuid > run/rig/boot_id
mount --bind run/rig/boot_id proc/sys/kernel/random/boot_id
[ $# = 3 ] || mount --bind -o ro "$4" proc/meminfo

mount -t tmpfs -o mode=755 tmpfs dev
mkdir dev/pts dev/shm dev/net
mount -t tmpfs tmpfs dev/shm
mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx
for device in null zero full random urandom tty fuse net/tun; do
  [ -e /dev/$device ] || continue
  cp -a /dev/$device dev/$device
  chmod 666 dev/$device
done

hostname "$(cat etc/hostname)"
pivot_root . old
cd /
umount -l /old
rmdir /old
mount --make-rshared /
exec env -i container=edgek-rig /usr/bin/setpriv \
  --bounding-set=-sys_module,-sys_time,-sys_boot,-sys_rawio /usr/lib/systemd/systemd
