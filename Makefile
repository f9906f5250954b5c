# Everything a contributor types. `make help` lists the targets marked with ##, and `make help-all` also those with ###.

SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

# Outside the checkout: RocksDB takes minutes to compile, and a clean clone should not pay twice.
CACHE ?= $(HOME)/.cache/saturn
CARGO_TARGET_DIR ?= $(CACHE)/target
export CARGO_TARGET_DIR

# The errors of tests say where they come from; backtraces of them only hide that.
export RUST_LIB_BACKTRACE ?= 0

export PATH := $(PATH):$(HOME)/.cache/saturn/peers/bin

BINARIES := saturn saturnctl
# INCREMENTAL=1 recompiles only the changed parts of an optimized build, for tuning. It shares the libraries of a release build.
RELEASE = --release $(if $(INCREMENTAL),--config profile.release.incremental=true --config profile.release.codegen-units=256)
# Another selection of packages would give the libraries other features, and so compile them again.
BUILD_RELEASE = cargo build --locked $(RELEASE) $(addprefix --package saturn-,node ctl benches chaos-tests)
run_release = $(BUILD_RELEASE) --bin $(1) && SATURN_BIN_DIR=$(CURDIR)/bin $(CARGO_TARGET_DIR)/release/$(1)
BENCH = $(call run_release,saturn-bench)
FAULTS = $(call run_release,saturn-faults)
XTASK := NUM_JOBS=$$(nproc) cargo run --locked --profile demo --package xtask --
LONG_TEST := cargo nextest run --locked --workspace --profile long --no-capture
export NEXTEST_PROFILE ?= $(if $(CI),ci,default)

.PHONY: help help-all
help:
	@awk -F ':.* ## ' '/^[a-z0-9-]+:.* ## / { printf "make %-10s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
help-all: ## also list the single benchmarks, the fault tests and other long runs
	@awk -F ':.* ###? ' '/^[a-z0-9-]+:.* ###? / { printf "make %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

# What browsers show, for the server to embed.
PAGES := ui/dist/pages/index.html
PAGE_SOURCES := ui/build.sh ui/index.html $(wildcard ui/*.json ui/*.ts ui/*.js) $(shell find ui/src -type f)
$(PAGES): $(PAGE_SOURCES)
	@echo "== building the web UI"
	ui/build.sh

# Cargo tells what to rebuild by the files' times, and a new clone has new ones. So a file that is the same in the
# checkout that was built last takes its time from there, and every other file becomes new. The pages were just built,
# so their sources must not become newer than they are.
.PHONY: own-checkout
own-checkout: $(PAGES)
	@mkdir -p $(CARGO_TARGET_DIR)
	@last=$$(cat $(CARGO_TARGET_DIR)/last-checkout 2>/dev/null || true); \
	if [ "$$last" != "$(CURDIR)" ]; then \
		find . \( -name .git -o -path ./target -o -name node_modules \) -prune -o -type f -print0 | while read -rd '' file; do \
			if cmp -s "$$last/$$file" "$$file"; then touch -r "$$last/$$file" "$$file"; else touch "$$file"; fi; \
		done; \
		test ! -e $(PAGES) || touch -r $(PAGES) $(PAGE_SOURCES); \
		echo "$(CURDIR)" > $(CARGO_TARGET_DIR)/last-checkout; \
	fi

# Compiled once for all profiles and checkouts; `.cargo/local.toml` tells plain cargo commands where it is.
.PHONY: rocksdb
rocksdb: librdkafka
	@$(XTASK) rocksdb $(CACHE) $(CARGO_TARGET_DIR)

# Likewise, with `.cargo/kafka.toml`.
.PHONY: librdkafka
librdkafka: build-deps own-checkout
	@$(XTASK) librdkafka $(CACHE)

.PHONY: build
build: build-server ## build release binaries into ./bin/ (INCREMENTAL=1 for tuning, WITHOUT_UI=1 if there is no Node.js)
	cargo build --locked --profile agent --package saturn-agent
	install -m 0755 $(CARGO_TARGET_DIR)/agent/saturn-agent bin/

# The agent has its own profile, and so compiles the libraries again. Most benchmarks do not need it.
.PHONY: build-server
build-server: rocksdb ### build only saturn and saturnctl into ./bin/
	@test -e $(PAGES) -o -n "$(WITHOUT_UI)" || { echo "the web UI is missing: install Node.js 20.19 or newer, or set WITHOUT_UI=1" >&2; exit 1; }
	$(BUILD_RELEASE) $(addprefix --bin ,$(BINARIES))
	mkdir -p bin
	install -m 0755 $(addprefix $(CARGO_TARGET_DIR)/release/,$(BINARIES)) bin/

# Packages and published figures are never from an incremental build.
image dist bench: override INCREMENTAL :=
# Only the packages ship line tables, which are slow to compile.
dist: export CARGO_PROFILE_RELEASE_DEBUG := line-tables-only

IMAGE ?= localhost/saturn:0.4.0

.PHONY: image
image: build ### build a container image (IMAGE=localhost/saturn:0.4.0) with docker, podman or buildah
	deploy/image/build.sh $(IMAGE)

.PHONY: dist
dist: build dist-deps ## build release packages into ./dist/: archive, Debian packages, Compose and Kubernetes files
	$(XTASK) dist

.PHONY: run
run: librdkafka ## build without optimization and run a three-node demo until Ctrl-C
	@rocksdb=$$($(XTASK) rocksdb-demo $(CACHE)); \
	echo "== compiling Saturn without optimisation; for production, use make build"; \
	ROCKSDB_LIB_DIR=$$rocksdb ROCKSDB_STATIC=1 cargo build --locked --profile demo --package saturn-node --package saturn-ctl --package saturn-agent
	mkdir -p bin
	install -m 0755 $(addprefix $(CARGO_TARGET_DIR)/demo/,$(BINARIES) saturn-agent) bin/
	@echo "== starting the demo"
	exec ./bin/saturn demo

# The programs of the last release, for the upgrade tests.
LAST_RELEASE_COMMIT := 58685742
LAST_RELEASE := $(CACHE)/releases/0.4.0/bin/saturn
$(LAST_RELEASE): | rocksdb
	xtask/build-release.sh $(LAST_RELEASE_COMMIT) $(@:/bin/saturn=)

.PHONY: test
test: test-deps test-binaries ## run the unit tests and the cluster tests
	xtask/test.sh local

.PHONY: test-full
test-full: system-deps test-binaries $(LAST_RELEASE) ## also run the models, the system tests and the rolling upgrade (root)
	SATURN_OLD_SERVER=$(LAST_RELEASE) xtask/test.sh all

.PHONY: test-models
test-models: test-deps test-binaries ### run the seeded models and simulations of storage, the ring, replication and the archive
	xtask/test.sh models

.PHONY: check
check: test-deps lint ## run the lints and the unit tests of changed crates
	xtask/test.sh changed

# The black-box tests start the binaries. Built together with the tests, these have failpoints.
.PHONY: test-binaries
test-binaries: rocksdb
	cargo build --locked --workspace --bins --tests

.PHONY: reference
reference: system-deps test-binaries ## regenerate docs/reference/ and the public interface lists
	UPDATE_EXPECT=1 cargo nextest run --locked --workspace -E 'test(the_reference_has)'

.PHONY: docs
docs: ## build the manual into ./site/
	@command -v mdbook >/dev/null || cargo install --locked --version 0.5.2 mdbook
	mdbook build

# This target and the next three write their tables to docs/reference/fault-tests.md.
.PHONY: faults
faults: build system-deps ### inject 19 faults into a cluster under load (root, SEED=n)
	$(FAULTS) faults docs/reference/fault-tests.md $(SEED)

# A control group with a memory limit: as root, 3 minutes.
.PHONY: overload
overload: build system-deps ### run abusive clients against a node with a memory limit (root)
	$(FAULTS) overload docs/reference/fault-tests.md

# A control group with a memory limit, and a core for the node alone: as root, 14 minutes.
.PHONY: excess
excess: build system-deps ### offer a node ten times its peak write load (root)
	$(FAULTS) excess docs/reference/fault-tests.md

# Needs `weed`, the server of SeaweedFS, in the PATH: 20 minutes.
.PHONY: archive-faults
archive-faults: build ### test an archive outage and a restore; needs `weed` in the PATH
	$(FAULTS) archive docs/reference/fault-tests.md

.PHONY: archive-s3
archive-s3: system-deps test-binaries ### run the archive tests against SeaweedFS; needs `weed` in the PATH
	SATURN_TEST_SEAWEEDFS=1 cargo nextest run --locked --workspace -E 'binary_id(saturn-chaos-tests::it) and test(/^archive::/)'

.PHONY: lifecycle
lifecycle: test-binaries ### check random sequences of writes, deletions, downsampling and restores against a model (SEQUENCES=n, SATURN_SEED=n)
	SATURN_SEQUENCES=$(or $(SEQUENCES),2000) cargo nextest run --locked --workspace --profile long -E 'binary(lifecycle)'

.PHONY: churn
churn: build ### check that memory stays flat under 90 minutes of series churn
	$(BENCH) churn $(BENCH_FLAGS)

.PHONY: upgrade
upgrade: build test-deps test-binaries $(or $(OLD),$(LAST_RELEASE)) ### test a rolling upgrade and rollback under load (OLD=path of the old server binary)
	SATURN_BIN_DIR=$(CURDIR)/bin SATURN_OLD_SERVER=$(abspath $(or $(OLD),$(LAST_RELEASE))) $(LONG_TEST) -E 'test(compatibility::system::upgrade::)'

.PHONY: drill
drill: system-deps test-binaries $(LAST_RELEASE) ### upgrade the reference deployment, and check it through 45 minutes of faults and a failover (root, SEED=n, DRILL_FLAGS)
	$(CARGO_TARGET_DIR)/debug/saturn-faults drill $(LAST_RELEASE) --seed=$(or $(SEED),1) $(DRILL_FLAGS)

# Needs version 1 of control groups.
.PHONY: test-kubernetes
test-kubernetes: system-deps test-binaries $(LAST_RELEASE) ### test the chart on a Kubernetes cluster with three kubelets (root; SUITES)
	@xtask/install-deps.sh kubernetes
	KUBERNETES_TOOLS=$(HOME)/.cache/saturn/cluster-tools chaos-tests/kubernetes/cluster.sh \
		$(CARGO_TARGET_DIR)/debug/saturn-kubernetes $(CARGO_TARGET_DIR)/debug $(dir $(LAST_RELEASE)) $(SUITES)

.PHONY: lint-workflows
lint-workflows: ### check the workflows with actionlint
	@xtask/install-deps.sh kubernetes
	$(HOME)/.cache/saturn/cluster-tools/bin/actionlint

# FIXTURE_BIN: the binaries of the release.
FIXTURE_BIN ?= $(CARGO_TARGET_DIR)/debug
.PHONY: fixture
fixture: test-binaries ### record the data of a release for the compatibility tests (VERSION=x.y.z)
	SATURN_BIN_DIR=$(FIXTURE_BIN) $(CARGO_TARGET_DIR)/debug/saturn-faults fixture chaos-tests/testdata/formats $(VERSION)

.PHONY: rollback
rollback: system-deps test-binaries ### measure how long 20 agents take to roll back a bad configuration
	SATURN_TEST_REAL_TIME=1 $(LONG_TEST) -E 'test(twenty_agents)'

CUTS ?= 200
.PHONY: power-cuts
power-cuts: system-deps test-binaries ### test the storage engine under 200 power cuts (root, CUTS=n, SATURN_SEED=n)
	SATURN_CUTS=$(CUTS) $(LONG_TEST) -E 'test(power_cuts_at_random_times)'

QUERIES ?= 50000
.PHONY: random-queries
random-queries: build test-deps test-binaries ### compare 50,000 random queries with and without the results cache and pushdown (QUERIES=n)
	SATURN_BIN_DIR=$(CURDIR)/bin SATURN_TEST_QUERIES=$(QUERIES) $(LONG_TEST) -E 'test(cached_results_are_correct)'

.PHONY: differential
differential: build-server peers test-binaries ### compare 50,000 generated queries with Prometheus 3, half on one node and half on six (QUERIES=n, SATURN_SEED=n)
	SATURN_BIN_DIR=$(CURDIR)/bin SATURN_TEST_QUERIES=$$(($(QUERIES) / 2)) $(LONG_TEST) -E 'test(generated_queries_agree)'

.PHONY: openapi
openapi: system-deps test-binaries ### send 100 generated requests to each endpoint, and check the responses against the OpenAPI document (root, EXAMPLES=n, SATURN_SEED=n)
	SATURN_TEST_EXAMPLES=$(or $(EXAMPLES),100) $(LONG_TEST) -E 'test(system::schemathesis::)'

.PHONY: healing
healing: test-binaries ### run 200 sequences of damaged files, snapshots, moves and restores (SEQUENCES=n, SATURN_SEED=n)
	SATURN_SEEDS=$(or $(SEQUENCES),200) $(LONG_TEST) -E 'test(healing::sequences::)'

.PHONY: recomputation
recomputation: test-binaries ### compare SLOs and aggregates with a direct calculation in 20 runs with backlogs and faults (SEQUENCES=n, SATURN_SEED=n)
	SATURN_SEEDS=$(or $(SEQUENCES),20) $(LONG_TEST) -E 'test(system::recomputation::)'

.PHONY: region-drill
region-drill: test-binaries ### compare two regions with an oracle through 12 failovers, snapshots and destructions (STEPS=n, SATURN_SEED=n)
	SATURN_STEPS=$(or $(STEPS),12) $(LONG_TEST) -E 'test(regions::system::drill::)'

.PHONY: incidents
incidents: test-binaries ### search for the causes of 50 incidents among 1,000 pods, and in 50 periods without one (SEQUENCES=n, SATURN_SEED=n)
	SATURN_SEEDS=$(or $(SEQUENCES),50) $(LONG_TEST) -E 'test(causes_rank_in_the_top_three)'

.PHONY: hosts
hosts: system-deps test-binaries ### test dashboard variables and the Fleet page with 100,000 hosts
	SATURN_TEST_FULL_SIZE=1 $(LONG_TEST) -E 'test(dashboards_show_the_hosts)'

SEEDS ?= 10000
.PHONY: simulate
simulate: rocksdb ### simulate 10,000 clusters with faults and shard moves (SEEDS=n; SATURN_SEED=n SATURN_TRACE=1 repeats one)
	SATURN_SEEDS=$(SEEDS) cargo test --locked --package saturn-replication --test sim -- --nocapture no_seed

# The inputs that reach new code stay in the cache for the next run. SEED_DIR: more inputs to begin with.
FUZZ_SECONDS ?= 600
FUZZ_TARGETS ?= ingest promql regex template rules alertmanager
COVERAGE := "-Cpasses=sancov-module", "-Cllvm-args=-sanitizer-coverage-level=4 -sanitizer-coverage-inline-8bit-counters -sanitizer-coverage-pc-table -sanitizer-coverage-trace-compares"
.PHONY: fuzz
fuzz: build-deps ### fuzz each parser of tenants' input for ten minutes (FUZZ_TARGETS=names, FUZZ_SECONDS=n, SEED_DIR=directory)
	for target in $(FUZZ_TARGETS); do \
		mkdir -p $(CACHE)/corpus/$$target; \
		SATURN_FUZZ_TARGET=$$target cargo run --manifest-path fuzz/Cargo.toml --target host-tuple --config 'target."cfg(all())".rustflags=[$(COVERAGE)]' -- \
			-max_total_time=$(FUZZ_SECONDS) -max_len=4096 -timeout=10 -rss_limit_mb=1024 -artifact_prefix=$(CACHE)/$$target- \
			$(CACHE)/corpus/$$target fuzz/seeds/$$target $(SEED_DIR); \
	done

# Repeated only after a change in ui/. The folders are listed too, so that a deleted file counts.
UI_LINTED := ui/node_modules/.linted
$(UI_LINTED): $(PAGES) docs/reference/openapi.json $(wildcard ui/.prettier*) $(shell find ui/src ui/e2e)
	cd ui && npm run lint --silent
	@touch $@

.PHONY: lint
lint: rocksdb $(UI_LINTED) ## check formatting, and run clippy and cargo xtask tidy
	cargo fmt --all --check
	cargo clippy --locked --workspace --all-targets -- -D warnings
	$(XTASK) tidy

# Nothing is linked, so RocksDB and librdkafka are not compiled, and OpenSSL is not needed.
.PHONY: check-aarch64
check-aarch64: build-deps own-checkout ### check that everything compiles for aarch64; needs that Rust target and g++-aarch64-linux-gnu
	ROCKSDB_LIB_DIR=$(CACHE) cargo check --locked --workspace --all-targets --profile demo --target aarch64-unknown-linux-gnu \
		$(foreach library,rdkafka openssl,--config 'target.aarch64-unknown-linux-gnu.$(library).rustc-link-lib=[]')

.PHONY: fmt
fmt: ## format the code
	cargo fmt --all
	cd ui && npm run format --silent

.PHONY: bench
bench: build-server peers ## measure the README's figures beside VictoriaMetrics, and write their table
	$(BENCH) summary README.md docs/reference/benchmarks.md

.PHONY: bench-latency
bench-latency: system-deps test-binaries ### check the latencies that black-box tests measure, one test at a time (root)
	$(CARGO_TARGET_DIR)/debug/saturn-bench latency

.PHONY: bench-ingest
bench-ingest: build-server peers ### benchmark ingestion on one node and on three
	$(BENCH) ingest $(BENCH_FLAGS)

# Half an hour, with 12 GiB of memory and 15 GB of disk.
.PHONY: bench-node
bench-node: build-server ### check that one node holds ten million series in 8 GiB
	$(BENCH) node $(BENCH_FLAGS)

.PHONY: bench-compare
bench-compare: build-server ### benchmark ingestion and queries against another build (OLD=path of its server binary)
	$(BENCH) compare $(OLD) $(BENCH_FLAGS)

.PHONY: bench-encryption
bench-encryption: build-server ### measure the CPU time and disk space that encryption at rest adds
	$(BENCH) encryption $(BENCH_FLAGS)

.PHONY: bench-restart
bench-restart: build-server ### benchmark starts after a stop and a crash against another build (OLD=path of its server binary)
	$(BENCH) restart $(OLD) $(BENCH_FLAGS)

.PHONY: bench-traffic
bench-traffic: build-server ### measure the bytes between replicas for each sample (optionally OLD=path of another server binary)
	$(BENCH) traffic $(OLD) $(BENCH_FLAGS)

.PHONY: bench-archive
bench-archive: build-server ### measure what a late sample in an archived day uploads, and the memory for rewriting the day
	$(BENCH) archive $(BENCH_FLAGS)

.PHONY: bench-agent
bench-agent: build peers ### benchmark the agent against vmagent and node_exporter
	ulimit -n hard; $(BENCH) agent $(BENCH_FLAGS)

.PHONY: agent-layout
agent-layout: build ### regenerate the agent's linker script if its memory usage has grown (root, needs valgrind)
	agent/layout.sh bin > bin/layout.ld && mv bin/layout.ld agent/

.PHONY: bench-senders
bench-senders: build-server ### benchmark each ingestion protocol against remote write 1.0
	$(BENCH) senders

# VICTORIA_METRICS and VICTORIA_METRICS_CLUSTER select the peer's binaries.
# BENCH_FLAGS="--hosts 20 --hours 168": 2,000 series over a week.
.PHONY: bench-queries
bench-queries: build-server peers ### benchmark dashboard and label queries against VictoriaMetrics
	$(BENCH) queries $(BENCH_FLAGS)

.PHONY: bench-kubernetes
bench-kubernetes: build-server peers ### benchmark Kubernetes dashboards and rules against VictoriaMetrics
	$(BENCH) kubernetes $(BENCH_FLAGS)

.PHONY: bench-labels
bench-labels: build-server ### check that listing a label over 30 days of series churn takes at most 200 ms
	$(BENCH) labels $(BENCH_FLAGS)

.PHONY: bench-years
bench-years: build-server peers ### benchmark queries over a year against VictoriaMetrics
	$(BENCH) years $(BENCH_FLAGS)

.PHONY: bench-viewers
bench-viewers: build-server peers ### benchmark concurrent dashboard viewers against VictoriaMetrics
	$(BENCH) viewers $(BENCH_FLAGS)

.PHONY: bench-alerts
bench-alerts: build-server ### benchmark notification latency while dashboards saturate the query path
	$(BENCH) alerts $(BENCH_FLAGS)

.PHONY: bench-rules
bench-rules: build-server peers ### benchmark 1,000 rules against Prometheus
	$(BENCH) rules $(BENCH_FLAGS)

# The recording takes an hour; one that is there is used again.
RECORDING ?= $(HOME)/.cache/saturn/recording

.PHONY: bench-storage
bench-storage: build-server peers ### benchmark disk, CPU and memory usage against Prometheus and VictoriaMetrics
	test -s $(RECORDING) || $(BENCH) storage record $(RECORDING)
	$(BENCH) storage engine --recording $(RECORDING)
	$(BENCH) storage engine
	$(BENCH) storage backfill
	$(BENCH) storage scan
	$(BENCH) storage kept
	$(BENCH) storage tiers
	$(BENCH) storage disk --recording $(RECORDING)
	$(BENCH) storage disk
	$(BENCH) storage million $(BENCH_FLAGS)

.PHONY: bench-promql
bench-promql: rocksdb peers ### benchmark PromQL evaluation against Prometheus
	$(BENCH) promql $(BENCH_FLAGS)

.PHONY: bench-ring
bench-ring: build-server ### measure the idle cost of shards and the time to elect new leaders
	$(BENCH) ring $(BENCH_FLAGS)

.PHONY: scale
scale: build test-binaries ### simulate large clusters, add shards under load, and measure 3 to 48 nodes (OLD=path of another server binary to compare)
	SATURN_TEST_FULL_SIZE=1 $(LONG_TEST) -E 'binary(scale) | test(shards_are_added_under_load)'
	$(BENCH) scale $(if $(OLD),--old $(OLD)) $(BENCH_FLAGS)

.PHONY: bench-derived
bench-derived: build ### measure the CPU time of SLOs, aggregates and their recomputation (OLD=path of another server binary)
	$(BENCH) derived $(OLD) $(BENCH_FLAGS)

.PHONY: bench-aggregation
bench-aggregation: build ### compare aggregating one million series with storing them
	$(BENCH) aggregation $(BENCH_FLAGS)

.PHONY: bench-tenants
bench-tenants: build ### check three nodes with 10,000 tenants, 100,000 API keys and 250,000 agents
	$(BENCH) tenants $(BENCH_FLAGS)

.PHONY: bench-namespaces
bench-namespaces: build-server peers ### compare a tenant for each of 100 namespaces with one tenant, fed by Prometheus
	ulimit -n hard; $(BENCH) namespaces $(BENCH_FLAGS)

.PHONY: bench-import
bench-import: build-server ### measure the CPU time and memory of a block import (OLD=directory with the binaries of another build)
	$(BENCH) import $(OLD) $(BENCH_FLAGS)

.PHONY: bench-migration
bench-migration: build-server peers ### move 28 days from Prometheus and VictoriaMetrics, with live writes and faults
	$(BENCH) migration $(BENCH_FLAGS)

.PHONY: bench-regions
bench-regions: build ### measure a standby region and queries across regions, over a slow link (needs root)
	$(BENCH) regions $(BENCH_FLAGS)

.PHONY: bench-credentials
bench-credentials: build-server ### measure the CPU time of authentication
	$(BENCH) credentials $(BENCH_FLAGS)

.PHONY: soak
soak: build-server ### run an hour of writes, deletions and queries, and check each result against a model
	$(BENCH) soak $(BENCH_FLAGS)

.PHONY: build-deps test-deps system-deps peers dist-deps
build-deps:
	@xtask/install-deps.sh build
test-deps:
	@xtask/install-deps.sh test
system-deps: test-deps peers
	@xtask/install-deps.sh system
peers:
	@xtask/unpack-peers.sh
dist-deps:
	@xtask/install-deps.sh dist

.PHONY: clean-bin
clean-bin: ### remove ./bin/
	rm -rf bin
