# Sourced: Helm, kubectl and rclone (an S3 server) for the tests, from conda-forge, kept in .clients.

CLIENTS="kubernetes-helm=4 kubernetes-client=1.34 rclone prometheus"

# clients_ensure: without micromamba, or if it fails, the tests use what is on PATH or skip.
clients_ensure() {
  [ "$(cat .clients/wanted 2>/dev/null)" != "$CLIENTS" ] || return 0
  command -v micromamba >/dev/null || return 0
  echo "installing from conda-forge: $CLIENTS" >&2
  rm -rf .clients
  if timeout 300 micromamba create -q -y -p "$PWD/.clients" -c conda-forge $CLIENTS >&2; then
    echo "$CLIENTS" >.clients/wanted
  else
    echo "micromamba failed: tests that need Helm, kubectl or rclone may be skipped" >&2
  fi
}
