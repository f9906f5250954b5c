# Everything a contributor types. `make help` lists the targets marked with ##.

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
# With this variable, cargo turns incremental compilation off, and so compiles the whole workspace a second time.
unexport CI

.PHONY: help
help:
	@awk -F ':.* ## ' '/^[a-z0-9-]+:.* ## / { printf "make %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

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
build-server: rocksdb ## build only saturn and saturnctl into ./bin/
	@test -e $(PAGES) -o -n "$(WITHOUT_UI)" || { echo "the web UI is missing: install Node.js 26 or newer, or set WITHOUT_UI=1" >&2; exit 1; }
	$(BUILD_RELEASE) $(addprefix --bin ,$(BINARIES))
	mkdir -p bin
	install -m 0755 $(addprefix $(CARGO_TARGET_DIR)/release/,$(BINARIES)) bin/

# Packages and published figures are never from an incremental build.
build-dist image dist $(if $(NAME),,bench): override INCREMENTAL :=
# Only the packages ship line tables, which are slow to compile.
dist: export CARGO_PROFILE_RELEASE_DEBUG := line-tables-only

.PHONY: build-dist
build-dist: build ## like build, but the server gets profile-guided and link-time optimization
	$(BUILD_RELEASE) --bin saturn-bench
	xtask/optimize.sh $(CARGO_TARGET_DIR)/release/saturn-bench bin

IMAGE ?= localhost/saturn:0.4.0

.PHONY: image
image: build-dist ## build a container image (IMAGE=localhost/saturn:0.4.0) with docker, podman or buildah
	deploy/image/build.sh $(IMAGE)

.PHONY: dist
dist: build-dist dist-deps ## build release packages into ./dist/: archive, Debian packages, Compose and Kubernetes files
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
test-full: system-deps test-binaries $(LAST_RELEASE) test-windows ## also run the models, the system tests, the Windows agent and the rolling upgrade (root)
	SATURN_OLD_SERVER=$(LAST_RELEASE) xtask/test.sh all

.PHONY: test-windows
test-windows: system-deps ## build the agent for Windows, and test its service under Wine (root)
	xtask/windows.sh

.PHONY: test-models
test-models: test-deps test-binaries ## run the seeded models and simulations of storage, the ring, replication and the archive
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
	@command -v mdbook >/dev/null || cargo install --locked --version 0.5.4 mdbook
	mdbook build

# All but the drill write their tables to docs/reference/fault-tests.md.
faults.faults = $(FAULTS) faults docs/reference/fault-tests.md $(SEED) ### 19 faults in a cluster under load (the default; SEED=n)
faults.overload = $(FAULTS) overload docs/reference/fault-tests.md ### abusive clients against a node with a memory limit
faults.excess = $(FAULTS) excess docs/reference/fault-tests.md ### ten times the peak write load
faults.archive = $(FAULTS) archive docs/reference/fault-tests.md ### an archive outage and a restore; needs `weed` in the PATH
faults.drill = $(CARGO_TARGET_DIR)/debug/saturn-faults drill $(LAST_RELEASE) --seed=$(or $(SEED),1) $(DRILL_FLAGS) ### an upgrade, 45 minutes of faults and a failover (SEED=n, DRILL_FLAGS)

# The command that the variable KIND.NAME holds. For an unknown name, it lists the known ones and fails.
named = $(or $($(1).$(2)),$(list_names))
list_names = @awk -F ' = .* \#\#\# ' '/^$(1)\./ { printf "NAME=%-16s %s\n", substr($$1, length("$(1).") + 1), $$2 }' Makefile; test "$(2)" = help

.PHONY: faults
faults: $(if $(filter help,$(NAME)),,system-deps $(if $(filter drill,$(NAME)),test-binaries $(LAST_RELEASE),build)) ## run a fault test as root (NAME=help lists them)
	$(call named,faults,$(or $(NAME),faults))

.PHONY: upgrade
upgrade: build test-deps test-binaries $(or $(OLD),$(LAST_RELEASE)) ## test a rolling upgrade and rollback under load (OLD=path of the old server binary)
	SATURN_BIN_DIR=$(CURDIR)/bin SATURN_OLD_SERVER=$(abspath $(or $(OLD),$(LAST_RELEASE))) $(LONG_TEST) -E 'test(compatibility::system::upgrade::)'

# Needs version 1 of control groups.
.PHONY: test-kubernetes
test-kubernetes: system-deps test-binaries $(LAST_RELEASE) ## test the chart on a Kubernetes cluster with three kubelets (root; SUITES)
	@xtask/install-deps.sh kubernetes
	KUBERNETES_TOOLS=$(HOME)/.cache/saturn/cluster-tools chaos-tests/kubernetes/cluster.sh \
		$(CARGO_TARGET_DIR)/debug/saturn-kubernetes $(CARGO_TARGET_DIR)/debug $(dir $(LAST_RELEASE)) $(SUITES)

.PHONY: lint-workflows
lint-workflows: ## check the workflows with actionlint
	@xtask/install-deps.sh kubernetes
	$(HOME)/.cache/saturn/cluster-tools/bin/actionlint

# FIXTURE_BIN: the binaries of the release.
FIXTURE_BIN ?= $(CARGO_TARGET_DIR)/debug
.PHONY: fixture
fixture: test-binaries ## record the data of a release for the compatibility tests (VERSION=x.y.z)
	SATURN_BIN_DIR=$(FIXTURE_BIN) $(CARGO_TARGET_DIR)/debug/saturn-faults fixture chaos-tests/testdata/formats $(VERSION)

QUERIES ?= 50000
WITH_RELEASE := SATURN_BIN_DIR=$(CURDIR)/bin
long.archive-s3 = SATURN_TEST_SEAWEEDFS=1 $(LONG_TEST) -E 'binary_id(saturn-chaos-tests::it) and test(/^archive::/)' ### the archive tests against SeaweedFS; needs `weed` in the PATH
long.differential = $(WITH_RELEASE) SATURN_TEST_QUERIES=$$(($(QUERIES) / 2)) $(LONG_TEST) -E 'test(generated_queries_agree)' ### 50,000 queries compared with Prometheus 3 (QUERIES=n)
long.healing = SATURN_SEEDS=$(or $(SEQUENCES),200) $(LONG_TEST) -E 'test(healing::sequences::)' ### 200 sequences of damaged files, snapshots, moves and restores (SEQUENCES=n)
long.hosts = SATURN_TEST_FULL_SIZE=1 $(LONG_TEST) -E 'test(dashboards_show_the_hosts)' ### dashboard variables and the Fleet page with 100,000 hosts
long.incidents = SATURN_SEEDS=$(or $(SEQUENCES),50) $(LONG_TEST) -E 'test(causes_rank_in_the_top_three)' ### the causes of 50 incidents among 1,000 pods (SEQUENCES=n)
long.lifecycle = SATURN_SEQUENCES=$(or $(SEQUENCES),2000) $(LONG_TEST) -E 'binary(lifecycle)' ### writes, deletions, downsampling and restores against a model (SEQUENCES=n)
long.openapi = SATURN_TEST_EXAMPLES=$(or $(EXAMPLES),100) $(LONG_TEST) -E 'test(system::schemathesis::)' ### 100 generated requests to each endpoint (EXAMPLES=n)
long.power-cuts = SATURN_CUTS=$(or $(CUTS),200) $(LONG_TEST) -E 'test(power_cuts_at_random_times)' ### the storage engine under 200 power cuts (CUTS=n)
long.random-queries = $(WITH_RELEASE) SATURN_TEST_QUERIES=$(QUERIES) $(LONG_TEST) -E 'test(cached_results_are_correct)' ### 50,000 queries with and without the results cache and pushdown (QUERIES=n)
long.recomputation = SATURN_SEEDS=$(or $(SEQUENCES),20) $(LONG_TEST) -E 'test(system::recomputation::)' ### SLOs and aggregates in 20 runs with backlogs and faults (SEQUENCES=n)
long.region-drill = SATURN_STEPS=$(or $(STEPS),12) $(LONG_TEST) -E 'test(regions::system::drill::)' ### two regions through 12 failovers, snapshots and destructions (STEPS=n)
long.rollback = SATURN_TEST_REAL_TIME=1 $(LONG_TEST) -E 'test(twenty_agents)' ### the time that 20 agents take to roll back a bad configuration
long.scale = SATURN_TEST_FULL_SIZE=1 $(LONG_TEST) -E 'binary(scale) | test(shards_are_added_under_load)' ### simulated large clusters, and added shards under load
long.simulate = SATURN_SEEDS=$(or $(SEEDS),10000) cargo test --locked --package saturn-replication --test sim -- --nocapture no_seed ### 10,000 simulated clusters with faults and shard moves (SEEDS=n)

.PHONY: long
long: $(if $(long.$(NAME)),system-deps test-binaries) $(if $(filter differential random-queries,$(NAME)),build-server) ## run a test at full size (NAME=help lists them; SATURN_SEED=n repeats one seed)
	$(call named,long,$(or $(NAME),help))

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
check-aarch64: build-deps own-checkout ## check that everything compiles for aarch64; needs that Rust target and g++-aarch64-linux-gnu
	ROCKSDB_LIB_DIR=$(CACHE) cargo check --locked --workspace --all-targets --profile demo --target aarch64-unknown-linux-gnu \
		$(foreach library,rdkafka openssl,--config 'target.aarch64-unknown-linux-gnu.$(library).rustc-link-lib=[]')

.PHONY: fmt
fmt: ## format the code
	cargo fmt --all
	cd ui && npm run format --silent

# The recording takes an hour; one that is there is used again.
RECORDING ?= $(HOME)/.cache/saturn/recording
define bench.storage
test -s $(RECORDING) || $(BENCH) storage record $(RECORDING)
for part in "engine --recording $(RECORDING)" engine backfill scan kept tiers "disk --recording $(RECORDING)" disk "million $(BENCH_FLAGS)"; do $(BENCH) storage $$part; done
endef
bench. = $(BENCH) summary README.md docs/reference/benchmarks.md
bench.latency = $(CARGO_TARGET_DIR)/debug/saturn-bench latency
bench.scale = $(BENCH) scale $(if $(OLD),--old $(OLD)) $(BENCH_FLAGS)
WITH_AGENT := agent aggregation derived regions scale tenants

# OLD is the server binary of another build. VICTORIA_METRICS and VICTORIA_METRICS_CLUSTER select the peer's binaries.
.PHONY: bench
bench: peers $(if $(filter latency,$(NAME)),system-deps test-binaries,$(if $(NAME),$(if $(filter $(WITH_AGENT),$(NAME)),build,build-server),build-dist)) ## measure the README's figures, or run one benchmark (NAME=help lists them; OLD, BENCH_FLAGS)
	ulimit -n hard; $(or $(bench.$(NAME)),$(BENCH) $(NAME) $(OLD) $(BENCH_FLAGS))

.PHONY: agent-layout
agent-layout: build ## regenerate the agent's linker script if its memory usage has grown (root, needs valgrind)
	agent/layout.sh bin > bin/layout.ld && mv bin/layout.ld agent/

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
