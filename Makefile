# Everything a contributor types. `make help` lists the targets.

SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

# Outside the checkout: RocksDB takes minutes to compile, and a clean clone should not pay twice.
CACHE ?= $(HOME)/.cache/saturn
CARGO_TARGET_DIR ?= $(CACHE)/target
export CARGO_TARGET_DIR

# The errors of tests say where they come from; backtraces of them only hide that.
export RUST_LIB_BACKTRACE ?= 0

BINARIES := saturn saturnctl
RUN_RELEASE := SATURN_BIN_DIR=$(CURDIR)/bin cargo run --locked --release
BENCH := $(RUN_RELEASE) --package saturn-benches --bin saturn-bench --
FAULTS := $(RUN_RELEASE) --package saturn-chaos-tests --bin saturn-faults --
XTASK := NUM_JOBS=$$(nproc) cargo run --locked --profile demo --package xtask --
LONG_TEST := cargo nextest run --locked --workspace --profile long --no-capture
export NEXTEST_PROFILE ?= $(if $(CI),ci,default)

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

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
rocksdb: build-deps own-checkout
	@$(XTASK) rocksdb $(CACHE) $(CARGO_TARGET_DIR)

.PHONY: build
build: rocksdb ## build release binaries into ./bin/ (WITHOUT_UI=1 if there is no Node.js)
	@test -e $(PAGES) -o -n "$(WITHOUT_UI)" || { echo "the web UI is missing: install Node.js 20.19 or newer, or set WITHOUT_UI=1" >&2; exit 1; }
	cargo build --locked --release --package saturn-node --package saturn-ctl
	cargo build --locked --profile agent --package saturn-agent
	mkdir -p bin
	install -m 0755 $(addprefix $(CARGO_TARGET_DIR)/release/,$(BINARIES)) $(CARGO_TARGET_DIR)/agent/saturn-agent bin/

IMAGE ?= localhost/saturn:0.3.0

.PHONY: image
image: build ## build a container image (IMAGE=localhost/saturn:0.3.0) with docker, podman or buildah
	deploy/image/build.sh $(IMAGE)

.PHONY: dist
dist: build dist-deps ## build release packages into ./dist/: archive, Debian packages, Compose and Kubernetes files
	cargo run --quiet --locked --package xtask -- dist

.PHONY: run
run: build-deps own-checkout ## build without optimization and run a three-node demo until Ctrl-C
	@rocksdb=$$($(XTASK) rocksdb-demo $(CACHE)); \
	echo "== compiling Saturn without optimisation; for production, use make build"; \
	ROCKSDB_LIB_DIR=$$rocksdb ROCKSDB_STATIC=1 cargo build --locked --profile demo --package saturn-node --package saturn-ctl --package saturn-agent
	mkdir -p bin
	install -m 0755 $(addprefix $(CARGO_TARGET_DIR)/demo/,$(BINARIES) saturn-agent) bin/
	@echo "== starting the demo"
	exec ./bin/saturn demo

.PHONY: test
test: test-deps lint test-binaries ## run everything that CI runs: formatting, lints, unit and black-box tests
	xtask/test.sh all

.PHONY: check
check: test-deps lint ## run the lints and the unit tests of changed crates
	xtask/test.sh changed

# The black-box tests start the binaries. Naming any test gives these the features of all tests: failpoints, and the same dependencies.
.PHONY: test-binaries
test-binaries: rocksdb
	cargo build --locked --workspace --bins --test errors
	cargo test --locked --workspace --no-run --quiet

.PHONY: reference
reference: test-deps test-binaries ## regenerate docs/reference/ and the public interface lists
	UPDATE_EXPECT=1 cargo nextest run --locked --workspace -E 'test(the_reference_has)'

.PHONY: docs
docs: ## build the manual into ./site/
	@command -v mdbook >/dev/null || cargo install --locked --version 0.5.2 mdbook
	mdbook build

# This target and the next three write their tables to docs/reference/fault-tests.md.
.PHONY: faults
faults: build test-deps ## inject 16 faults into a cluster under load (root, SEED=n)
	$(FAULTS) faults docs/reference/fault-tests.md $(SEED)

# A control group with a memory limit: as root, 3 minutes.
.PHONY: overload
overload: build test-deps ## run abusive clients against a node with a memory limit (root)
	$(FAULTS) overload docs/reference/fault-tests.md

# A control group with a memory limit, and a core for the node alone: as root, 14 minutes.
.PHONY: excess
excess: build test-deps ## offer a node ten times its peak write load (root)
	$(FAULTS) excess docs/reference/fault-tests.md

# Needs `weed`, the server of SeaweedFS, in the PATH: 20 minutes.
.PHONY: archive-faults
archive-faults: build ## test an archive outage and a restore; needs `weed` in the PATH
	$(FAULTS) archive docs/reference/fault-tests.md

.PHONY: archive-s3
archive-s3: test-deps test-binaries ## run the archive tests against SeaweedFS; needs `weed` in the PATH
	SATURN_TEST_SEAWEEDFS=1 cargo nextest run --locked --workspace -E 'binary_id(saturn-chaos-tests::it) and test(/^archive::/)'

SEQUENCES ?= 2000
.PHONY: lifecycle
lifecycle: test-binaries ## check random sequences of writes, deletions, downsampling and restores against a model (SEQUENCES=n, SATURN_SEED=n)
	SATURN_SEQUENCES=$(SEQUENCES) cargo nextest run --locked --workspace --profile long -E 'binary(lifecycle)'

.PHONY: churn
churn: build ## check that memory stays flat under 90 minutes of series churn
	$(BENCH) churn $(BENCH_FLAGS)

# OLD: the server of the older version, `bin/saturn` of a checkout of it.
.PHONY: upgrade
upgrade: build ## test a rolling upgrade and rollback under load (OLD=path of the old server binary)
	$(FAULTS) upgrade $(OLD)

# The programs of version 0.2.0, without optimization.
RELEASED := $(CACHE)/0.2.0
$(RELEASED)/bin/saturn: | rocksdb
	rm -rf $(RELEASED) && mkdir -p $(RELEASED)/source $(RELEASED)/bin
	git archive 921fff0 | tar --extract --directory=$(RELEASED)/source
	cargo build --locked --manifest-path $(RELEASED)/source/Cargo.toml --target-dir $(RELEASED)/source/target \
		--config profile.dev.opt-level=0 --config profile.dev.debug=false --package saturn-node --package saturn-ctl --package saturn-agent
	install $(addprefix $(RELEASED)/source/target/debug/,saturn-agent saturnctl saturn) $(RELEASED)/bin
	rm -rf $(RELEASED)/source

# Needs version 1 of control groups.
.PHONY: test-kubernetes
test-kubernetes: test-deps test-binaries $(RELEASED)/bin/saturn ## test the chart on a Kubernetes cluster with three kubelets (root)
	@xtask/install-deps.sh kubernetes
	KUBERNETES_TOOLS=$(HOME)/.cache/saturn/cluster-tools chaos-tests/kubernetes/cluster.sh \
		$(CARGO_TARGET_DIR)/debug/saturn-kubernetes $(CARGO_TARGET_DIR)/debug $(RELEASED)/bin

.PHONY: lint-workflows
lint-workflows: ## check the release workflow with actionlint
	@xtask/install-deps.sh kubernetes
	$(HOME)/.cache/saturn/cluster-tools/bin/actionlint

# FIXTURE_BIN: the binaries of another version.
FIXTURE_BIN ?= $(CARGO_TARGET_DIR)/debug
.PHONY: fixture
fixture: test-binaries ## record the data of a new format version for the compatibility tests
	SATURN_BIN_DIR=$(FIXTURE_BIN) $(CARGO_TARGET_DIR)/debug/saturn-faults fixture chaos-tests/testdata/formats

.PHONY: rollback
rollback: test-deps test-binaries ## measure how long 20 agents take to roll back a bad configuration
	SATURN_TEST_REAL_TIME=1 $(LONG_TEST) -E 'test(twenty_agents)'

CUTS ?= 200
.PHONY: power-cuts
power-cuts: test-deps test-binaries ## test the storage engine under 200 power cuts (root, CUTS=n, SATURN_SEED=n)
	SATURN_CUTS=$(CUTS) $(LONG_TEST) -E 'test(power_cuts_at_random_times)'

QUERIES ?= 50000
.PHONY: random-queries
random-queries: build test-deps test-binaries ## compare 50,000 random queries with and without the results cache and pushdown (QUERIES=n)
	SATURN_BIN_DIR=$(CURDIR)/bin SATURN_TEST_QUERIES=$(QUERIES) $(LONG_TEST) -E 'test(cached_results_are_correct)'

SEEDS ?= 10000
.PHONY: simulate
simulate: rocksdb ## simulate 10,000 clusters with faults and shard moves (SEEDS=n; SATURN_SEED=n SATURN_TRACE=1 repeats one)
	SATURN_SEEDS=$(SEEDS) cargo test --locked --package saturn-replication --test sim -- --nocapture no_seed

# The inputs that reach new code stay in the cache for the next run. SEED_DIR: more inputs to begin with.
FUZZ_SECONDS ?= 600
FUZZ_TARGETS ?= ingest promql regex template rules alertmanager
COVERAGE := "-Cpasses=sancov-module", "-Cllvm-args=-sanitizer-coverage-level=4 -sanitizer-coverage-inline-8bit-counters -sanitizer-coverage-pc-table -sanitizer-coverage-trace-compares"
.PHONY: fuzz
fuzz: build-deps ## fuzz each parser of tenants' input for ten minutes (FUZZ_TARGETS=names, FUZZ_SECONDS=n, SEED_DIR=directory)
	for target in $(FUZZ_TARGETS); do \
		mkdir -p $(CACHE)/corpus/$$target; \
		SATURN_FUZZ_TARGET=$$target cargo run --manifest-path fuzz/Cargo.toml --target host-tuple --config 'target."cfg(all())".rustflags=[$(COVERAGE)]' -- \
			-max_total_time=$(FUZZ_SECONDS) -max_len=4096 -timeout=10 -rss_limit_mb=1024 -artifact_prefix=$(CACHE)/$$target- \
			$(CACHE)/corpus/$$target fuzz/seeds/$$target $(SEED_DIR); \
	done

# Repeated only after a change in ui/. The folders are listed too, so that a deleted file counts.
UI_LINTED := ui/node_modules/.linted
$(UI_LINTED): $(PAGES) $(wildcard ui/.prettier*) $(shell find ui/src ui/e2e)
	cd ui && npm run lint --silent
	@touch $@

.PHONY: lint
lint: rocksdb $(UI_LINTED) ## check formatting, and run clippy and cargo xtask tidy
	cargo fmt --all --check
	cargo clippy --locked --workspace --all-targets -- -D warnings
	cargo run --quiet --locked --package xtask -- tidy

.PHONY: fmt
fmt: ## format the code
	cargo fmt --all
	cd ui && npm run format --silent

.PHONY: bench-ingest
bench-ingest: build ## benchmark ingestion on one node and on three
	$(BENCH) ingest $(BENCH_FLAGS)

# Half an hour, with 12 GiB of memory and 15 GB of disk.
.PHONY: bench-node
bench-node: build ## check that one node holds ten million series in 8 GiB
	$(BENCH) node $(BENCH_FLAGS)

.PHONY: bench-compare
bench-compare: build ## benchmark ingestion and queries against another build (OLD=path of its server binary)
	$(BENCH) compare $(OLD) $(BENCH_FLAGS)

.PHONY: bench-agent
bench-agent: build test-deps ## benchmark the agent against vmagent and node_exporter
	ulimit -n hard; $(BENCH) agent $(BENCH_FLAGS)

.PHONY: agent-layout
agent-layout: build ## regenerate the agent's linker script if its memory usage has grown (root, needs valgrind)
	agent/layout.sh bin > bin/layout.ld && mv bin/layout.ld agent/

.PHONY: bench-senders
bench-senders: build ## benchmark each ingestion protocol against remote write 1.0
	$(BENCH) senders

# VICTORIA_METRICS and VICTORIA_METRICS_CLUSTER select the peer's binaries.
# BENCH_FLAGS="--hosts 20 --hours 168": 2,000 series over a week.
.PHONY: bench-queries
bench-queries: build test-deps ## benchmark dashboard and label queries against VictoriaMetrics
	$(BENCH) queries $(BENCH_FLAGS)

.PHONY: bench-labels
bench-labels: build ## check that listing a label over 30 days of series churn takes at most 200 ms
	$(BENCH) labels $(BENCH_FLAGS)

.PHONY: bench-years
bench-years: build test-deps ## benchmark queries over a year against VictoriaMetrics
	$(BENCH) years $(BENCH_FLAGS)

.PHONY: bench-viewers
bench-viewers: build test-deps ## benchmark concurrent dashboard viewers against VictoriaMetrics
	$(BENCH) viewers $(BENCH_FLAGS)

.PHONY: bench-rules
bench-rules: build test-deps ## benchmark 1,000 rules against Prometheus
	$(BENCH) rules $(BENCH_FLAGS)

# The recording takes an hour; one that is there is used again. Needs the Debian packages that the tests need.
RECORDING ?= $(HOME)/.cache/saturn/recording

.PHONY: bench-storage
bench-storage: build test-deps ## benchmark disk, CPU and memory usage against Prometheus and VictoriaMetrics
	test -s $(RECORDING) || $(BENCH) storage record $(RECORDING)
	$(BENCH) storage engine --recording $(RECORDING)
	$(BENCH) storage engine
	$(BENCH) storage backfill
	$(BENCH) storage scan
	$(BENCH) storage kept
	$(BENCH) storage disk --recording $(RECORDING)
	$(BENCH) storage disk
	$(BENCH) storage million $(BENCH_FLAGS)

.PHONY: bench-promql
bench-promql: rocksdb test-deps ## benchmark PromQL evaluation against Prometheus
	$(BENCH) promql $(BENCH_FLAGS)

.PHONY: bench-ring
bench-ring: build ## measure the idle cost of shards and the time to elect new leaders
	$(BENCH) ring $(BENCH_FLAGS)

.PHONY: scale
scale: build test-binaries ## simulate large clusters, add shards under load, and measure 3 to 48 nodes (OLD=path of another server binary to compare)
	SATURN_TEST_FULL_SIZE=1 $(LONG_TEST) -E 'binary(scale) | test(shards_are_added_under_load)'
	$(BENCH) scale $(if $(OLD),--old $(OLD)) $(BENCH_FLAGS)

.PHONY: bench-aggregation
bench-aggregation: build ## compare aggregating one million series with storing them
	$(BENCH) aggregation $(BENCH_FLAGS)

.PHONY: bench-tenants
bench-tenants: build ## check three nodes with 10,000 tenants, 100,000 API keys and 250,000 agents
	$(BENCH) tenants $(BENCH_FLAGS)

.PHONY: bench-regions
bench-regions: build ## measure a standby region and queries across regions, over a slow link (needs root)
	$(BENCH) regions $(BENCH_FLAGS)

.PHONY: bench-credentials
bench-credentials: build ## measure the CPU time of authentication
	$(BENCH) credentials $(BENCH_FLAGS)

.PHONY: soak
soak: build ## run an hour of writes, deletions and queries, and check each result against a model
	$(BENCH) soak $(BENCH_FLAGS)

.PHONY: build-deps test-deps dist-deps
build-deps:
	@xtask/install-deps.sh build
test-deps:
	@xtask/install-deps.sh test
dist-deps:
	@xtask/install-deps.sh dist

.PHONY: clean-bin
clean-bin: ## remove ./bin/
	rm -rf bin
