# Sourced: Debian packages, installed only when missing.

PACKAGES_RUN="podman catatonit crun uidmap fuse-overlayfs golang-github-containers-common busybox-static iproute2 util-linux procps rsync age"
PACKAGES_TEST="python3 nftables iptables conntrack curl dnsutils git debootstrap skopeo xfsprogs openssl patchelf runc pebble gpg gpg-agent dnsmasq-base restic sqlite3 wireguard-go wireguard-tools openvpn tinyproxy-bin"
PACKAGES_BROWSER="chromium"
PACKAGES_ARM64="qemu-system-arm qemu-utils e2fsprogs openssh-client kmod"
PACKAGES_MACHINE="qemu-system-x86 qemu-utils e2fsprogs openssh-client"

# packages_ensure NAME…: apt-get install what dpkg does not know as installed.
packages_ensure() {
  local missing=() p
  for p in "$@"; do
    dpkg-query -W -f '${db:Status-Abbrev}' "$p" 2>/dev/null | grep -q '^ii' || missing+=("$p")
  done
  [ ${#missing[@]} -eq 0 ] && return 0
  if ! command -v apt-get >/dev/null; then
    echo "there is no apt-get to install these Debian packages: ${missing[*]}" >&2
    return 1
  fi
  if [ "$(id -u)" != 0 ]; then
    echo "missing Debian packages: ${missing[*]} (run as root, or: sudo apt-get install ${missing[*]})" >&2
    return 1
  fi
  echo "installing Debian packages: ${missing[*]}" >&2
  export DEBIAN_FRONTEND=noninteractive
  apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null 2>&1 && return 0
  apt-get update -qq >&2
  apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
}

# if_possible COMMAND…: an installation that the tests can do without. If it fails for root with
# CI=true, the script ends, because a run that skips tests must not pass there.
if_possible() {
  "$@" && return 0
  if [ "${CI:-}" = true ] && [ "$(id -u)" = 0 ]; then
    echo "an installation failed, and CI=true does not allow skipping the tests that need it" >&2
    exit 1
  fi
  echo "going on without it: the tests that need it will be skipped" >&2
  export EDGEK_SKIP_MISSING=yes
}

# server_ensure NAME [PACKAGE [SERVICE]]: install the server NAME without leaving its service running.
# edgek or a test starts the program when it is needed.
# A package that was here before is left as it is.
server_ensure() {
  PATH="$PATH:/usr/sbin" command -v "$1" >/dev/null && return 0
  packages_ensure "${2:-$1}" || return 1
  if [ -d /run/systemd/system ]; then
    systemctl disable -q --now "${3:-$1}.service"
  else
    service "${3:-$1}" stop >/dev/null 2>&1 || true
    update-rc.d "${3:-$1}" disable >/dev/null 2>&1 || true
  fi
}
