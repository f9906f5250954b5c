#!/usr/bin/env bash
# Assembles the image's root file system: the binaries without debug information, the system libraries that they
# load, and this host's certificate authorities.
# usage: deploy/image/rootfs.sh BIN_DIR ROOTFS_DIR
set -euo pipefail

binaries=$1 root=$2
authorities=/etc/ssl/certs/ca-certificates.crt
if [[ ! -s $authorities ]]; then
    echo "$authorities is missing: install the package ca-certificates" >&2
    exit 1
fi
mkdir -p "$root"/{bin,proc,etc/saturn,etc/ssl/certs}
cp -L "$authorities" "$root$authorities"
echo 'saturn:x:65532:65532:Saturn:/data:/bin/false' >"$root/etc/passwd"
echo 'saturn:x:65532:' >"$root/etc/group"
# Without this, glibc queries DNS even for localhost.
echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
for program in saturn saturnctl saturn-agent; do
    strip --strip-debug -o "$root/bin/$program" "$binaries/$program"
    for library in $(ldd "$binaries/$program" | grep -o '/[^ ]*'); do
        install -D "$library" "$root$library"
    done
done
