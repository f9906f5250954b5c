#!/usr/bin/env bash
# Builds the programs of an earlier release for the upgrade tests, into DIRECTORY/bin. Its libraries come from the build of
# the tests where they are the same, and its own crates are not optimized.
# usage: xtask/build-release.sh COMMIT DIRECTORY
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

commit=$1
directory=$2
source=$directory/source

if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "this clone lacks the release $commit: run \`git fetch --unshallow\`" >&2
    exit 1
fi
echo "== compiling the release $commit, once for this machine"
rm -rf "$directory"
mkdir -p "$source"
git archive "$commit" | tar --extract --directory="$source"

# Libraries are reused only with today's profiles.
sed --in-place '/^\[profile\./,$d' "$source/Cargo.toml"
sed --quiet '/^\[profile\./,$p' Cargo.toml >>"$source/Cargo.toml"

# Cargo keeps the output of a workspace wrapper apart, so the release's crates cannot be mistaken for today's.
printf '#!/bin/sh\nexec "$@" -Copt-level=0\n' >"$source/unoptimized"
chmod +x "$source/unoptimized"

# Naming a test selects the libraries' features for tests.
RUSTC_WORKSPACE_WRAPPER=$source/unoptimized CARGO_INCREMENTAL=0 CARGO_BUILD_BUILD_DIR=$CARGO_TARGET_DIR \
    cargo build --locked --manifest-path "$source/Cargo.toml" --target-dir "$source/target" \
    --workspace --bin saturn --bin saturnctl --bin saturn-agent --test errors

install -D --target-directory="$source/bin" "$source"/target/debug/{saturn,saturnctl,saturn-agent}
mv "$source/bin" "$directory/bin"
rm -rf "$source"
