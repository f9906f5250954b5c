#!/usr/bin/env bash
# Runs a Windows program under the Wine that `xtask/windows.sh` has unpacked. Needs root.
# usage: xtask/wine.sh PROGRAM [ARGUMENT...]
set -euo pipefail
cache=$HOME/.cache/saturn/windows
export WINEPREFIX=$cache/prefix WINEDEBUG=${WINEDEBUG:--all}
# Wine would otherwise offer to download .NET and a browser, and create menu entries.
export WINEDLLOVERRIDES='mscoree,mshtml,winemenubuilder.exe='

# It needs a newer C library than the host's, so it gets its own view of /usr.
exec unshare --mount sh -ec '
    mount -t overlay -o "lowerdir=$0/usr:/usr" overlay /usr
    exec /usr/lib/x86_64-linux-gnu/wine/wine "$@"' "$cache/wine" "$@"
