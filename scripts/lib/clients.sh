# Sourced: the programs that the tests take from conda-forge, kept in .clients. rclone is an S3 server.
# The newest restic is tested beside the one that is installed.

CLIENTS="kubernetes-helm=4 kubernetes-client=1.34 rclone prometheus k9s=0.50 restic"

# clients_ensure: without micromamba, the tests use what is on PATH or skip.
clients_ensure() {
  [ "$(cat .clients/wanted 2>/dev/null)" != "$CLIENTS" ] || return 0
  command -v micromamba >/dev/null || return 0
  echo "installing from conda-forge: $CLIENTS" >&2
  rm -rf .clients
  timeout 300 micromamba create -q -y -p "$PWD/.clients" -c conda-forge $CLIENTS >&2 || return 1
  echo "$CLIENTS" >.clients/wanted
}
