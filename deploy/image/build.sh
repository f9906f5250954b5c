#!/usr/bin/env bash
# Builds the container image of the release binaries in ./bin/ with docker, podman or buildah.
# usage: deploy/image/build.sh NAME:TAG [BUILD_FLAG...]
set -euo pipefail

here=$(dirname "$0")
context=$(mktemp --directory)
trap 'rm -rf "$context"' EXIT
mkdir "$context/data"
"$here/rootfs.sh" "$here/../../bin" "$context/rootfs"
cp "$here/../../LICENSE" "$context/rootfs"
(cd "$here" && cargo xtask licences) >"$context/rootfs/THIRD-PARTY.txt"
for tool in docker podman buildah; do
    # The docker command may be installed without a running daemon.
    if "$tool" info >/dev/null 2>&1; then
        "$tool" build --file "$here/Containerfile" --tag "$1" "${@:2}" "$context"
        exit
    fi
done
echo "no container builder found: install docker, podman or buildah" >&2
exit 1
