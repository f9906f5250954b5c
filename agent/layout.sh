#!/usr/bin/env bash
# Prints layout.ld anew: the functions that an agent runs for a plain host. Needs valgrind, and root for a network of its own.
# usage: agent/layout.sh FOLDER_OF_BINARIES
set -euo pipefail
export LC_ALL=C binaries
binaries=$(realpath "$1") work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
cat >agent.yml <<'END'
agent:
  endpoints: ["http://127.0.0.1:9090"]
  interval: 2s
  host: {profile: full}
  spool: {path: spool}
END
# The node comes late, so the agent also spools and replays.
unshare --net bash -ec '
    ip link set lo up
    (sleep 10; exec timeout 65 "$binaries/saturn") &
    timeout --preserve-status 70 valgrind --tool=callgrind --demangle=no --compress-strings=no --callgrind-out-file=calls \
        "$binaries/saturn-agent" --config.file agent.yml
    wait' >&2

echo '/* Written by `make agent-layout`; build.rs says why. */'
echo 'SECTIONS { .text.usual : { *('
# The hashes of crates and the offsets of repeated parts in a name change with each build, and its beginning is enough.
comm -12 <(sed -n "s/^fn=\([^']*\).*/\1/p" calls | sort -u) <(nm --defined-only -j "$binaries/saturn-agent" | sort -u) |
    sed -E 's/Cs[0-9A-Za-z]{9,11}_/Cs*_/g; s/B[0-9A-Za-z]{1,3}_/B*_/g' | cut -c1-120 | sort -u | sed 's/.*/.text*.&*/'
echo ') } } INSERT BEFORE .text;'
