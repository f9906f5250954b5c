#!/usr/bin/env bash
# Runs the tests for `make test` (all) and `make check` (the unit tests of changed crates).
# usage: xtask/test.sh all|changed
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

black_box='binary_id(saturn-chaos-tests::it)'
timing_and_models='(group(timing) or group(models))'
# Without the conformance cases, the tests that read them are skipped by name.
if [[ -d ../shared ]]; then runnable='all()' ui_runnable=''; else runnable='not test(conformance)' ui_runnable='^(?!.*conformance)'; fi

export TEST_TIMES=${CARGO_TARGET_DIR:-target}/test-times.txt
: >"$TEST_TIMES"
failed=()

# The peers and tools written in Go live briefly, so they may trade memory for CPU time.
export GOGC=400
# The same for glibc's allocator, which would map and unmap each large buffer.
export GLIBC_TUNABLES=glibc.malloc.mmap_threshold=33554432:glibc.malloc.trim_threshold=268435456

# usage: phase NAME FILTER [FLAG...]
phase() {
    echo "== $1"
    cargo nextest run --locked --workspace --profile "${NEXTEST_PROFILE:-default}" --no-tests=pass \
        --config "target.'cfg(all())'.runner='$PWD/xtask/run-test.sh'" -E "($2) and $runnable" "${@:3}" || failed+=("$1")
}

ui_tests() {
    echo "== web UI tests"
    (cd ui && npm test --silent -- --testNamePattern "$ui_runnable") || failed+=("web UI tests")
}

# The top-level files and folders that differ from the upstream branch, or from the last commit if there is no such branch.
changed_paths() {
    local base
    base=$(git merge-base HEAD '@{upstream}' 2>/dev/null || git rev-parse HEAD)
    { git diff --name-only "$base" && git ls-files --others --exclude-standard; } | cut -d/ -f1 | sort -u
}

report() {
    echo "== the 20 slowest tests; $TEST_TIMES has all"
    printf '%8s %8s\n' 'wall s' 'CPU s'
    sort -rn "$TEST_TIMES" | awk 'NR <= 20 { printf "%8.1f %8.1f  %s %s\n", $1, $2 + $3, $4, $5 }
        { cpu += $2 + $3 } END { printf "%d tests used %.1f minutes of CPU time\n", NR, cpu / 60 }'
    if [[ ! -d ../shared ]]; then
        echo "== SKIPPED conformance tests: their cases belong in ../shared, which is missing"
        cargo nextest list --locked --workspace --cargo-quiet --message-format oneline -E 'test(conformance)'
        (cd ui && npx vitest list --testNamePattern conformance)
    fi
}

case ${1:-} in
all)
    ui_tests
    phase "unit tests" "not $black_box and not $timing_and_models" --test-threads "$((2 * $(nproc)))"
    phase "black-box tests" "$black_box and not $timing_and_models" --test-threads "$((4 * $(nproc)))"
    ONLY_TIMING_TESTS_HAVE_PRIORITY=1 phase "timing tests and models" "$timing_and_models" --test-threads "$((2 + $(nproc)))"
    report
    ;;
changed)
    crates='none()'
    for path in $(changed_paths); do
        if [[ $path == Cargo.* ]]; then
            crates='all()'
        elif [[ $path == ui ]]; then
            ui_tests
        elif [[ -f $path/Cargo.toml ]]; then
            crates+=" or package(=$(sed -n '0,/^name = /s/^name = "\(.*\)"/\1/p' "$path/Cargo.toml"))"
        fi
    done
    phase "unit tests of changed crates" "($crates) and not $black_box"
    ;;
*)
    echo "usage: $0 all|changed" >&2
    exit 2
    ;;
esac

if ((${#failed[@]})); then
    printf 'FAILED: %s\n' "${failed[@]}" >&2
    exit 1
fi
