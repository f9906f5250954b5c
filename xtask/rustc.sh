#!/usr/bin/env bash
# Runs rustc for cargo, and turns optimization off for test programs. A crate's unit tests compile the whole crate again,
# and most of them run too briefly to make up for optimizing it. A profile cannot tell tests from their library.
case $CARGO_PKG_NAME:$CARGO_CRATE_NAME in
# These have the models and simulations.
saturn-storage:saturn_storage | saturn-ring:* | saturn-replication:sim | saturn-replication:scale) ;;
saturn-*)
    case " $* " in *" --test "*) exec "$@" -Copt-level=0 ;; esac
    ;;
esac
exec "$@"
