#!/usr/bin/env bash
# Runs one test for nextest, and appends its wall time and its CPU time, with that of its processes, to $TEST_TIMES.
[[ -n ${NEXTEST_TEST_NAME:-} ]] || exec "$@"

# Every HTTP client loads the system's certificate authorities, which takes longer than most requests. No test needs them.
# Cargo sets both variables, so this is the first place where they can be changed.
one_authority=/usr/share/ca-certificates/mozilla/ISRG_Root_X1.crt
if [[ -r $one_authority ]]; then
    export SSL_CERT_FILE=$one_authority
    unset SSL_CERT_DIR
fi

# These include the tests of disks and memory, so they get neither of the following savings.
of_hosts='::exclusive::|^api::(bad_input|expensive_queries)::|^tenants::memory_limit::|^deploy::(packages|install|pods)::|^(faults|agent|archive|members)::(.*::)?system::'
if [[ $NEXTEST_BINARY_ID == saturn-chaos-tests::it && ! $NEXTEST_TEST_NAME =~ $of_hosts ]]; then
    # A node sums the statistics of jemalloc's arenas ten times a second, and lives too briefly to return memory.
    export MALLOC_CONF=narenas:1,dirty_decay_ms:-1
    [[ -z ${MEMORY_TMPDIR:-} ]] || export TMPDIR=$MEMORY_TMPDIR
fi

if [[ $NEXTEST_TEST_NAME != *exclusive::* ]]; then
    # Under either policy, a thread that wakes does not preempt a running one, which saves context switches.
    policy=--batch
    [[ -z ${ONLY_EXCLUSIVE_TESTS_HAVE_PRIORITY:-} ]] || policy=--idle
    set -- chrt "$policy" 0 "$@"
fi

TIMEFORMAT="%R %U %S $NEXTEST_BINARY_ID $NEXTEST_TEST_NAME"
{ time "$@" 2>&3 3>&-; } 3>&2 2>>"$TEST_TIMES"
