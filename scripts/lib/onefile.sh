#!/bin/sh
# edgek with its own Python. To install it: sudo ./THIS-FILE install
# Other commands run from a copy that is unpacked once into a cache. A .tar.gz follows this script.
unset version arch sum self uid cache home place work mask old have  # so that none is exported
version=@VERSION@
arch=@ARCH@
sum=@SUM@
self=$0 uid=$(id -u)

fail() { printf 'edgek: %s Nothing was changed.\n' "$1" >&2; exit 1; }

# Root must not run what another user can replace. Others may add to a sticky folder above.
guard() {
  [ -O "$1" ] || fail "$1 belongs to another user. Set XDG_CACHE_HOME to a folder of your own."
  [ "$uid" = 0 ] || return 0
  place=$(readlink -f "$1")
  set -- "$place"
  while [ -n "${1%/*}" ]; do set -- "${1%/*}" "$@"; done
  have=$(find "$@" -maxdepth 0 \( ! -user 0 -o -perm /022 \( ! -perm -1000 -o -path "$place" \) \) -print -quit) &&
    [ -z "$have" ] || fail "Root runs nothing from $place, because another user can write to $have. Correct its owner or mode."
}

check_host() {
  case $(uname -sm) in
    "Linux @MACHINE@") [ "$(getconf LONG_BIT 2>/dev/null)" != 32 ] ||
      fail "This system is a 32-bit one, and edgek needs a 64-bit one." ;;
    "Linux x86_64") fail "This file is for $arch. This host needs edgek-$version-amd64." ;;
    "Linux aarch64") fail "This file is for $arch. This host needs edgek-$version-arm64." ;;
    *) fail "edgek needs 64-bit Linux on amd64 or arm64, and this is $(uname -sm)." ;;
  esac
  have=$(getconf GNU_LIBC_VERSION 2>/dev/null) || have="another C library"
  [ "$(echo "$have" | cut -d. -f2)" -ge @GLIBC@ ] 2>/dev/null ||
    fail "This file needs glibc 2.@GLIBC@ or newer, as in Debian 12, and this host has $have. Upgrade the system, or install edgek's wheel."
  [ "$(tail -n +@LINES@ <"$self" | sha256sum)" = "$sum  -" ] ||
    fail "$self is incomplete or damaged. Download it again."
}

# unpack FOLDER REMEDY: fill $work, a new folder in FOLDER that goes when this script ends.
unpack() {
  for old in "$1"/.edgek-unpacked.*; do  # What a killed run has left.
    [ -d "/proc/${old##*.}" ] && [ "${old##*.}" != $$ ] || rm -rf "$old"
  done
  have=$(df -Pk "$1" | { read -r _; read -r _ _ _ have _; echo $((have * 1024 / 1000000)); })
  [ "$have" -ge @MB@ ] || fail "$1 has $have MB free, and edgek needs @MB@ MB there. Make room."
  work=$1/.edgek-unpacked.$$ mask=$(umask)
  trap 'rm -rf "$work"' EXIT
  trap 'exit 1' HUP INT TERM  # A shell runs this only when the program that it waits for has ended.
  umask 022
  mkdir "$work" && tail -n +@LINES@ <"$self" | tar -xzf - -C "$work" --no-same-owner --warning=no-timestamp &&
    cat <"$self" >"$work/share/edgek-$version-$arch" && chmod 755 "$work/share/edgek-$version-$arch" &&
    printf %s "$sum" >"$work/.edgek-source" || fail "It could not be unpacked in $1. Is that disk full or read-only?"
  umask "$mask"
  [ -x "$work/bin/python" ] || fail "$1 is mounted with noexec, so no program runs from it. $2"
}

case "${1:-} $* " in
  *" --root"* | *" --help "* | *" -h "*) ;;
  "install "*) if [ "$uid" = 0 ]; then
    # On the installation's file system, so that the files are linked into it and not copied.
    check_host
    [ -d /opt/edgek ] && cache=/opt/edgek || { cache=/opt; mkdir -p /opt; }
    guard "$cache"
    unpack "$place" "Mount it without that option."
    "$work/bin/python" -I "$work/bin/edgek" "$@"
    exit
  fi ;;
esac

[ "$uid" = 0 ] && cache=/var/cache || cache=${HOME:-}/.cache
cache=${XDG_CACHE_HOME:-$cache}/edgek
if [ ! -d "$cache/$version-@SHORT@" ]; then
  check_host
  (umask 077; mkdir -p "$cache") || fail "Set XDG_CACHE_HOME to a folder that you can write to."
fi
place=$cache
guard "$cache"
home=$place/$version-@SHORT@
if [ ! -d "$home" ]; then
  unpack "$place" "Set XDG_CACHE_HOME to a folder on another file system."
  sync -f "$work"
  mv -T "$work" "$home" 2>/dev/null || rm -rf "$work"  # Another run was quicker.
fi
exec "$home/bin/python" -X "edgek_file=$self" "$home/bin/edgek" "$@"
