#!/usr/bin/env bash
# Builds the published server with profile-guided and link-time optimization: compiles it with counters, runs short
# benchmarks on it, and compiles it again with their counts. BIN_DIR must have saturnctl, and gets the server.
# usage: xtask/optimize.sh SATURN_BENCH BIN_DIR
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

bench=$1
bin=$2
host=$(rustc --print host-tuple)
out=${CARGO_TARGET_DIR:-target}/$host/dist
training=$(realpath --canonicalize-missing "$out/training")
profile=$training/saturn.profdata

# With `--target`, the flags do not apply to build scripts. Both builds need the same Cargo profile, which is part of
# the symbol names.
build() {
    cargo rustc --locked --profile dist --target host-tuple --package saturn-node --bin saturn \
        --config "target.'cfg(all())'.rustflags=[$1]" -- "${@:2}"
}

train() {
    echo "== training: $*"
    LLVM_PROFILE_FILE=$training/%m.profraw SATURN_BIN_DIR=$training "$bench" "$@" >/dev/null
}

profdata=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
[[ -x $profdata ]] || rustup component add llvm-tools

# With counters, rustc keeps unused code, but RocksDB is compiled without the functions that such code calls.
build '"-Cprofile-generate", "-Clto=off", "-Clinker-plugin-lto=no"' -Clink-arg=-Wl,--gc-sections
rm -rf "$training"
install -D --target-directory "$training" "$out/saturn" "$bin/saturnctl"

ulimit -n hard
train queries --peer --hosts 20 --times 400 --conditions repeated
train queries --peer --hosts 256 --times 5 --conditions fresh --conditions writing
train ingest --series 30000 --rounds 40 --series-per-request 1000
train ingest --series 3000 --rounds 300 --series-per-request 300 --senders 1 --nodes 1
train restart --stop-series 200000 --crash-series 0 --rounds 10

# Code that the training has not reached must not count as cold: `--sparse` leaves it out of the profile, and
# `-pgso=false` keeps rare branches from being optimized for size. With the default cutoff, only loops over samples
# would count as hot, and not the fixed part of a request.
"$profdata" merge --sparse --output "$profile" "$training"/*.profraw
build "\"-Cprofile-use=$profile\", \"-Cllvm-args=-pgso=false -profile-summary-cutoff-hot=999000\""
install -m 0755 "$out/saturn" "$bin/"
