#!/usr/bin/env bash
# Downloads packages of Debian unstable into a directory. Its package lists stay apart from the system's.
# usage: xtask/download-unstable.sh DIRECTORY PACKAGE...
set -euo pipefail
mkdir -p "$1/lists/partial"
cd "$1"

echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${DEBIAN_MIRROR:-http://deb.debian.org/debian} unstable main" >sources.list
apt_unstable() {
    apt-get --quiet=2 -o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=- \
        -o Dir::State::Lists="$PWD/lists" -o Dir::Cache="$PWD" -o APT::Sandbox::User=root "$@"
}
if ! (apt_unstable update && apt_unstable download "${@:2}"); then
    echo "cannot download ${*:2} from Debian unstable; this needs a current debian-archive-keyring" >&2
    exit 1
fi
