#!/bin/sh
: 'edgek with its own Python. To install it, run: sudo ./THIS-FILE install
version=@VERSION@
arch=@ARCH@
Other commands run from a copy that is unpacked once into a cache. A .tar.gz follows this script.
Its variables begin with an underscore, so that those of the caller reach edgek unchanged.'
{ # A file that ends before the closing brace runs nothing.
_uid=$(id -u)

fail() { printf 'edgek: %s Nothing was changed.\n' "$1" >&2; exit 1; }

# Where Debian or Ubuntu has an older glibc, its Podman is too old as well.
remedy() {
  if command -v apt-get >/dev/null; then
    echo "Its Podman is too old for edgek's wheel too, so upgrade to Debian 12 or Ubuntu 24.04."
  else
    echo "Upgrade the system, or install edgek's wheel, which needs Python 3.14 and Podman 4.3."
  fi
}

check_host() {
  case $(uname -sm) in
    "Linux @MACHINE@") [ "$(getconf LONG_BIT 2>/dev/null)" != 32 ] ||
      fail "This system is a 32-bit one, and edgek needs a 64-bit one." ;;
    "Linux x86_64") fail "This file is for @ARCH@. This host needs edgek-@VERSION@-amd64." ;;
    "Linux aarch64") fail "This file is for @ARCH@. This host needs edgek-@VERSION@-arm64." ;;
    *) fail "edgek needs 64-bit Linux on amd64 or arm64, and this is $(uname -sm)." ;;
  esac
  _has=$(getconf GNU_LIBC_VERSION 2>/dev/null) || _has="another C library"
  [ "$(echo "$_has" | cut -d. -f2)" -ge @GLIBC@ ] 2>/dev/null ||
    fail "This file needs glibc 2.@GLIBC@ or newer, as in Debian 12, and this host has $_has. $(remedy)"
  [ -f "$0" ] || fail "This program cannot run from a pipe. Save it as a file, and run that."
  [ "$(tail -n +@LINES@ <"$0" | sha256sum)" = "@SUM@  -" ] ||
    fail "$0 is incomplete or damaged. Download it again."
}

# Refuse $_place if another user could replace what is in it. For root, that includes every folder
# above it, unless the folder is sticky. The argument is the remedy.
guard() {
  _remedy=$1
  [ -O "$_place" ] || fail "$_place belongs to another user, so edgek runs nothing from it. $_remedy"
  [ "$_uid" = 0 ] || return 0
  _place=$(readlink -f "$_place")
  set -- "$_place"
  while [ -n "${1%/*}" ]; do set -- "${1%/*}" "$@"; done
  _has=$(find "$@" -maxdepth 0 \( ! -uid 0 -o -perm /022 \( ! -perm -1000 -o -samefile "$_place" \) \) -print -quit) &&
    [ -z "$_has" ] || fail "Another user can write to $_has, so root runs nothing from it. $_remedy"
}

# Fill $_work, a new folder in $_place that goes when this script ends. The argument is the remedy
# for noexec.
unpack() {
  for _old in "$_place"/.edgek-unpacked.*; do  # What a killed run has left.
    [ -d "/proc/${_old##*.}" ] && [ "${_old##*.}" != $$ ] || rm -rf "$_old"
  done
  _has=$(($(stat -f -c '%a * %S' "$_place") / 1000000))
  [ "$_has" -ge @MB@ ] || fail "$_place has $_has MB free, and edgek needs @MB@ MB there. Make room."
  _work=$_place/.edgek-unpacked.$$
  trap 'rm -rf "$_work"' EXIT
  trap 'exit 1' HUP INT TERM  # A shell runs this only when the program that it waits for has ended.
  (
    umask 022 && mkdir "$_work" && cd "$_work" && cat >file && chmod 755 file &&
      tail -n +@LINES@ file | TAR_OPTIONS= tar -xzf - --no-same-owner --warning=no-timestamp &&
      mv file share/edgek-@VERSION@-@ARCH@ && printf @SUM@ >.edgek-source
  ) <"$0" || fail "It could not be unpacked in $_place. Is that disk full or read-only?"
  [ -x "$_work/bin/python" ] || fail "$_place is mounted with noexec, so no program runs from it. $1"
}

case "$_uid $* " in
  *" --root"* | *" --help "* | *" -h "*) ;;
  "0 install "*)  # On the installation's file system, so that the files are linked and not copied.
    check_host
    [ -d /opt/edgek ] && _place=/opt/edgek || { _place=/opt; mkdir -p -m 755 /opt; }
    guard "Give that folder to root with chown, and close it with chmod go-w."
    unpack "Mount it without that option."
    "$_work/bin/python" -I "$_work/bin/edgek" "$@"
    exit ;;
esac

[ "$_uid" = 0 ] && _place=/var/cache || _place=${HOME:-}/.cache
_place=${XDG_CACHE_HOME:-$_place}/edgek _name=@VERSION@-@SHORT@
if [ ! -d "$_place/$_name" ]; then
  check_host
  (umask 077; mkdir -p "$_place") || fail "Set XDG_CACHE_HOME to a folder that you can write to."
fi
guard "Set XDG_CACHE_HOME to a folder of your own."
if [ ! -d "$_place/$_name" ]; then
  for _old in "$_place"/*/; do  # Another version goes if it is over a week old and does not run.
    [ -z "$(find "$_old.edgek-source" -mtime +7 2>/dev/null)" ] || grep -qsF "$_old" /proc/[0-9]*/cmdline ||
      mv -T "${_old%/}" "$_place/.edgek-unpacked.$(basename "$_old")"
  done
  unpack "Set XDG_CACHE_HOME to a folder on another file system."
  sync -f "$_work"
  mv -T "$_work" "$_place/$_name" 2>/dev/null || rm -rf "$_work"  # Another run was quicker.
fi
exec "$_place/$_name/bin/python" -X "edgek_file=$0" "$_place/$_name/bin/edgek" "$@"
}
