# Sourced: tests run agents as an unprivileged user, who must be able to read the checkout.

# readable_or_rerun SCRIPT ARGS…: where others cannot read this checkout (a private folder such as
# /root), run SCRIPT again from a bind mount of it in a place they can reach, and exit with its code.
readable_or_rerun() {
  [ "$(id -u)" = 0 ] || return 0
  setpriv --reuid=65534 --regid=65534 --clear-groups test -r "$PWD/pyproject.toml" && return 0
  unshare --mount true 2>/dev/null || return 0  # Without mounts, the tests with agents are skipped.
  local place code=0
  place="/srv/edgek-checkout-$(printf %s "$PWD" | cksum | cut -d' ' -f1)"
  echo "other users cannot read $PWD: running from a bind mount at $place" >&2
  mkdir -p "$place"
  mountpoint -q "$place" || mount --bind "$PWD" "$place"
  chmod o+rx "$place"
  (cd "$place" && "$@") || code=$?
  umount -l "$place" && rmdir "$place"
  exit "$code"
}
