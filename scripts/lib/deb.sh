#!/usr/bin/env bash
# Packs a file of scripts/build as edgek_VERSION_ARCH.deb, beside it.
# Usage: scripts/lib/deb.sh dist/edgek-VERSION-ARCH
set -euo pipefail
umask 022
file=$1
header() { head -n 20 "$file" | sed -n "s/^$1=//p"; }
version=$(header version) arch=$(header arch)
package=$(dirname "$file")/edgek_${version}_$arch.deb
source=$(dirname "$0")/../..
# Whoever builds a package maintains it, and Debian's tools find that person in these variables.
maintainer=${DEBFULLNAME:-The edgek authors}${DEBEMAIL:+ <$DEBEMAIL>}
case ${DEBEMAIL-} in *'<'*) maintainer=$DEBEMAIL ;; esac
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT
chmod 755 "$tree"

install -D -m 755 "$file" "$tree/usr/lib/edgek/edgek"
mkdir "$tree/usr/bin"
ln -s /opt/edgek/venv/bin/edgek "$tree/usr/bin/edgek"  # The script unpacks that.
install -D -m 644 "$source/LICENSE" "$tree/usr/share/doc/edgek/copyright"
[ ! -e "$file.contents.txt" ] || cp "$file.contents.txt" "$tree/usr/share/doc/edgek/contents.txt"
# apt unpacks this before it configures the dependencies, so those that are new stay disabled.
for kind in system user; do
  install -D -m 644 "$source/edgek/host/install/packages.preset" \
    "$tree/usr/lib/systemd/$kind-preset/10-edgek.preset"
done

mkdir "$tree/DEBIAN"  # The size includes what the script unpacks into /opt/edgek.
cat > "$tree/DEBIAN/control" <<END
Package: edgek
Version: $version
Architecture: $arch
Maintainer: $maintainer
Section: admin
Priority: optional
Installed-Size: $(($(du -k "$file" | cut -f1) * 5))
Depends: libc6 (>= 2.36), podman (>= 4.3), crun, catatonit, uidmap, passwd, iproute2,
 golang-github-containers-common, systemd, dbus-user-session, libpam-systemd, ca-certificates
Recommends: haproxy, age, restic
Description: container orchestrator for a few small hosts
 edgek runs Compose projects and Kubernetes manifests in rootless Podman.
END

# Without a terminal, the command does not offer packages, for which it would wait on our own apt.
cat > "$tree/DEBIAN/postinst" <<'END'
#!/bin/sh
set -e
case "$1" in configure | abort-remove) ;; *) exit 0 ;; esac
if [ ! -d /run/systemd/system ] || ischroot; then
  echo "edgek was not started, because systemd does not run here."
  echo "On the running host, run: sudo /usr/lib/edgek/edgek install"
elif ! /usr/lib/edgek/edgek install < /dev/null; then
  echo "dpkg lists the package edgek as not configured, and apt will try it again each time." >&2
  echo "Your data is kept. \`edgek version\` shows which version is installed, if any." >&2
  echo "Correct the fault and run: sudo dpkg --configure edgek" >&2
  echo "Or install the previous package with: sudo dpkg --install FILE" >&2
  exit 1
fi
END
cat > "$tree/DEBIAN/prerm" <<'END'
#!/bin/sh
set -e
if [ "$1" = remove ] && [ -x /opt/edgek/venv/bin/edgek ] && ! ischroot; then
  /opt/edgek/venv/bin/edgek uninstall < /dev/null
fi
END
cat > "$tree/DEBIAN/postrm" <<'END'
#!/bin/sh
if [ "$1" = purge ] && [ -e /var/lib/edgek ]; then
  echo "edgek's objects, images and volumes stay in /var/lib/edgek."
  echo "To delete them, install edgek again and run: sudo edgek uninstall --purge"
fi
END
chmod 755 "$tree"/DEBIAN/p*

dpkg-deb --root-owner-group -Znone --build "$tree" "$package" > /dev/null  # It is compressed.
echo "$package"
