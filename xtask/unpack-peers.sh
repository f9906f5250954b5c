#!/usr/bin/env bash
# Unpacks Debian's packages of the peers into the cache, with their programs in `peers/bin`. Installing the packages
# would enable their services.
set -euo pipefail

packages=(collectd-core etcd-server prometheus prometheus-alertmanager prometheus-node-exporter victoria-metrics)
peers=$HOME/.cache/saturn/peers

# The copy of this script says what is unpacked.
cmp --silent "$0" "$peers/unpacked-by" && exit
if ! command -v apt-get >/dev/null; then
    echo "apt-get was not found, so the programs of these packages must be in the PATH: ${packages[*]}, and Prometheus 3 as prometheus3" >&2
    exit
fi

echo "unpacking: ${packages[*]}"
((EUID != 0)) || apt-get update --quiet=2
downloads=$(mktemp --directory)
trap 'rm -rf "$downloads"' EXIT
if ! (cd "$downloads" && apt-get download --quiet=2 "${packages[@]}"); then
    echo "cannot download the peers; if the package lists are outdated, run \`sudo apt-get update\`" >&2
    exit 1
fi

# Only Debian unstable has Prometheus 3.
unstable=$downloads/unstable
"$(dirname "$0")/download-unstable.sh" "$unstable" prometheus

rm -rf "$peers"
mkdir -p "$peers/bin"
for package in "$downloads"/*.deb; do
    dpkg-deb --extract "$package" "$peers"
done
ln -s "$peers"/usr/{bin,sbin}/* "$peers/bin"
dpkg-deb --extract "$unstable"/prometheus_*.deb "$peers/unstable"
ln -s "$peers/unstable/usr/bin/prometheus" "$peers/bin/prometheus3"

# Debian's Alertmanager reads its default templates from /usr/share, so it gets its own view of that directory.
rm "$peers/bin/prometheus-alertmanager"
cat >"$peers/bin/prometheus-alertmanager" <<'END'
#!/bin/sh
exec unshare --mount sh -ec '
    mount -t overlay -o "lowerdir=$0/share:/usr/share" overlay /usr/share
    exec "$0/bin/prometheus-alertmanager" "$@"' "$(dirname "$0")/../usr" "$@"
END
chmod +x "$peers/bin/prometheus-alertmanager"

cp "$0" "$peers/unpacked-by"
