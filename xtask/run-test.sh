#!/usr/bin/env bash
# Runs one test for nextest, and appends its wall time and its CPU time, with that of its processes, to $TEST_TIMES.
[[ -n ${NEXTEST_TEST_NAME:-} ]] || exec "$@"
TIMEFORMAT="%R %U %S $NEXTEST_BINARY_ID $NEXTEST_TEST_NAME"
{ time "$@" 2>&3 3>&-; } 3>&2 2>>"$TEST_TIMES"
