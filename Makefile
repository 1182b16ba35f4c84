# `make help` lists the targets. They fetch etcd and protoc into target/tools if the machine has none. Nothing outside
# target/ is changed but the caches of cargo, pip and Go.

export REQUORUM_ETCD_DIR ?= $(CURDIR)/target/tools/etcd/bin

.PHONY: help lint test-decisions test-parts test-clusters test-main-jobs test-slow test-slow-clusters test-slow-rest test-system test-system-short test-scripts test-hosts-short test-processes-short test-guides test-with-deadlines test-seeds test-explorer check drill picture drill-sites drill-hosts drill-kubeadm drill-statefulset drill-versions drill-mixed-agents drill-stores drill-azure drill-patroni test test-kubernetes test-members test-api test-tools test-build test-code test-drills test-disk test-processes test-hosts test-models prove prove-seeds proof bench-snapshots bench-growth bench-recovery bench-cost bench-keys bench-kube bench-storage tools build fmt install install-systemd package image

# Destroys two of three members of a real cluster, and shows the recovery.
drill: tools
	cargo build --workspace --locked --bin requorum --bin drill
	@target/debug/drill quorum-lost

# Lists the targets.
help:
	@$(TARGETS) | grep -E '^($(FIRST)) '
	@echo
	@$(TARGETS) | grep -Ev '^($(FIRST)) '

# Each target that has a comment, with its first sentence. Those that a newcomer needs come first.
TARGETS = awk '/^\# /{ if (!text) text = substr($$0, 3); next } /^[a-z-]+:/ && text { sub(/:.*/, ""); sub(/\. .*/, ".", text); printf "%-19s %s\n", $$0, text } { text = "" }' Makefile
FIRST = drill|check|test|build|install|package

# Shows that two nodes or two sites survive the loss of either. Needs no root.
drill-sites: build
	cargo test --workspace --locked --test cluster -- --include-ignored --nocapture --test-threads 1 sites::

# Runs the systemd and host-failure drills. Needs root.
drill-hosts: build
	REQUORUM_HOSTS_REQUIRED=1 .ci/drill-hosts --all

# Runs the drills on control planes that kubeadm builds. Needs root and micromamba, and takes an hour.
drill-kubeadm: build
	for name in kubeadm kubeadm-gate kubeadm-upgrade kubeadm-machines kubeadm-outage kubeadm-sites kubeadm-rebuild kubeadm-reset kubeadm-objects; do \
		REQUORUM_HOSTS_REQUIRED=1 .ci/drill-hosts $$name || exit 1; \
	done

# Runs the drills with the chart on real kubelets. Needs root, Go and micromamba.
drill-statefulset: build
	for name in statefulset statefulset-random; do REQUORUM_HOSTS_REQUIRED=1 .ci/drill-hosts $$name || exit 1; done

# Runs the main drills with each version of etcd, upgrades and downgrades, and released agents beside new ones.
drill-versions: build
	.ci/tools-etcd 3.6 3.7
	@for etcd in $(REQUORUM_ETCD_DIR) target/tools/etcd-3.?/bin; do \
		test -x $$etcd/etcd || continue; \
		$$etcd/etcd --version | head -n 1; \
		for name in $(DRILLS); do target/debug/drill --etcd $$etcd $$name || exit 1; done; \
		for name in $${older:+upgrade downgrade too-old}; do \
			target/debug/drill --etcd $$older --upgrade-to $$etcd $$name || exit 1; \
		done; \
		older=$$etcd; \
	done
	target/debug/drill members
	$(MAKE) drill-mixed-agents

# Runs the agents of each release beside new ones. Needs the git history.
drill-mixed-agents: build
	.ci/tools-released
	for agent in target/tools/released*/requorum; do \
		test ! -e $$agent || target/debug/drill --released $$agent mixed-agents || exit 1; \
	done

# Runs all drills on Ceph and on versitygw.
drill-stores: build
	.ci/drill-store ceph --all
	.ci/drill-store versitygw --all
	.ci/drill-store ceph --lock dynamodb snapshots:chain

# Runs the contract tests, the main drills, a failover and 30 minutes of random faults on Azurite. Needs npm.
drill-azure: build
	.ci/tools-azurite
	cargo test --workspace --locked --test contracts --test cluster -- --include-ignored azure
	for name in $(DRILLS); do target/debug/drill --store azurite $$name || exit 1; done
	target/debug/drill random --store azurite --seed 1 --minutes 30

# Runs Debian's Patroni and PostgreSQL through a loss of quorum.
drill-patroni: build
	.ci/tools-patroni
	target/debug/drill --patroni target/tools/patroni patroni
	target/debug/drill --patroni target/tools/patroni patroni-sites

# Deletes objects in a real Kubernetes control plane, and brings them back. Needs micromamba and openssl.
test-kubernetes: build
	.ci/tools-kubernetes
	cargo test --workspace --locked --test cluster -- --ignored --test-threads 1 kubernetes::

# Changes members while others are down, with the slow cases that only the nightly workflow runs.
test-members: build
	.ci/tools-etcd 3.5.16
	cargo test --workspace --locked --test cluster -- --include-ignored members::

# Checks that the public Rust API of the releases is intact. Needs Python 3.10 or newer.
test-api: tools
	$(JOB) .ci/test-api

# Runs the quick checks before a commit.
check: lint
	cargo test --workspace --locked --lib --test walkthroughs --test tidy --test protocol --test program

# Checks the format, and runs clippy.
lint: tools
	cargo fmt --all --check
	$(IDLE) cargo clippy --workspace --all-targets --locked -- -D warnings

# Runs the tests, and each main job with real etcd. Needs no root, Go or Python.
test: test-build
	cargo fmt --all --check
	$(MAKE) --jobs=3 test-decisions test-parts test-clusters

# Runs the Rust tests that `make test` has no time for. Most of them start a cluster; CLUSTERS=N runs so many at once.
test-slow: test-build
	$(MAKE) --jobs=2 test-slow-clusters test-slow-rest

# Runs the rest of CI: lints, slow tests, host drills, other stores and etcd versions, simulator and explorer. Needs root, Go, Python and micromamba.
test-system: test-build
	$(MAKE) --jobs=2 --output-sync=line test-tools test-disk proof test-api lint
	$(MAKE) test-slow
	$(MAKE) --jobs=3 --output-sync=line test-hosts test-processes test-models
	.ci/drill-hosts kubeadm-gate
	.ci/drill-hosts statefulset-short

# Runs the part of test-system that .ci/run has time for. Needs root, Python and micromamba.
test-system-short: test-build
	$(MAKE) --jobs=2 --output-sync=line test-scripts test-disk proof test-api lint
	$(MAKE) --jobs=2 test-with-deadlines test-explorer

# The jobs of these targets. Drills mostly wait, so work without deadlines runs beside them, in idle time only: at nice 19
# it would take half of the time of the agents' own restore tests.
# More than two jobs with deadlines overload two cores. MAKEFLAGS is unset because cargo would look for a job server
# that make does not share.

JOB = env -u MAKEFLAGS -u MFLAGS
IDLE = $(JOB) chrt --idle 0

test-build: tools
	$(JOB) cargo test --workspace --locked --no-run --lib --tests

# `make test` and `make test-slow` share the tests by these lists. What one selects the other skips, so none is left out.
MAIN_JOBS = released_stores:: \
	a_file_is_restored_and_a_refused_restore_adopts_nothing \
	a_key_that_changes_after_the_question_is_kept \
	a_rebuilt_cluster_with_the_same_ids_waits_for_a_choice \
	a_workstation_gets_a_file_and_new_clusters_begin_with_it \
	an_idle_cluster_exports_its_last_write_and_replaces_deleted_snapshots \
	doctor_reports_each_fault \
	either_of_two_nodes_goes_on_alone \
	pruning_keeps_the_daily_snapshots_of_a_copied_bucket \
	the_guide_for_two_lost_machines_can_be_pasted
SLOW_HOST_TESTS = a_killed_members_last_entries_can_be_kept \
	each_state_is_classified_as_documented \
	logs_of_killed_members_truncated_and_damaged \
	logs_with_snapshots_and_several_files \
	members_without_a_vote_are_salvaged

TEST_FILES = $(wildcard $(foreach dir,*/tests */*/tests,$(dir)/*.rs $(dir)/*/main.rs))
DECISIONS = protocol walkthroughs simulated tidy
PARTS = $(filter-out $(DECISIONS) cluster async_agent,$(basename $(notdir $(TEST_FILES:/main.rs=))))
CARGO_TEST = cargo test --workspace --locked

test-code: test-decisions test-parts test-main-jobs test-slow

test-decisions:
	$(IDLE) $(CARGO_TEST) $(DECISIONS:%=--test %)

test-parts:
	$(JOB) $(CARGO_TEST) --lib $(PARTS:%=--test %) -- $(SLOW_HOST_TESTS:%=--skip %)

test-clusters:
	$(JOB) $(MAKE) test-main-jobs test-drills

test-main-jobs:
	$(JOB) $(CARGO_TEST) --test cluster -- $(MAIN_JOBS)

test-drills:
	for name in $(filter-out snapshots,$(DRILLS)); do target/debug/drill $$name || exit 1; done

test-slow-clusters:
	$(JOB) $(CARGO_TEST) --test cluster -- $(CLUSTERS:%=--test-threads %) $(MAIN_JOBS:%=--skip %)

test-slow-rest:
	$(JOB) $(CARGO_TEST) --test host -- --test-threads 1 $(SLOW_HOST_TESTS)
	ASYNC_SEEDS=10 ASYNC_SAVERS=2 ASYNC_TWICE=2 $(IDLE) $(CARGO_TEST) --test async_agent

# Makes the disk of the drills' hosts. That ends before the drills begin: its writes to the disk stall etcd, whatever its priority.
test-disk:
	.ci/drill-hosts --prepare

test-with-deadlines:
	$(JOB) $(MAKE) test-slow CLUSTERS=$(CLUSTERS)
	$(JOB) $(MAKE) --jobs=2 --output-sync=line test-processes-short test-hosts-short test-guides
	.ci/drill-hosts statefulset-short

test-hosts:
	.ci/drill-hosts
	target/debug/drill slow-pace

test-hosts-short:
	for name in quorum-lost setup restored-by-hand gate-alone; do .ci/drill-hosts $$name || exit 1; done

test-tools: test-scripts
	$(IDLE) .ci/tools-moto
	$(IDLE) .ci/tools-etcd 3.5.16 3.6 3.7
	$(IDLE) .ci/tools-versitygw
	$(IDLE) .ci/tools-porcupine

test-scripts:
	$(IDLE) .ci/tools-deploy
	$(IDLE) .ci/tools-prometheus
	target/tools/prometheus/usr/bin/promtool test rules deploy/monitoring/alerts.test.yaml
	test -e target/tools/deploy/absent || $(IDLE) target/tools/deploy/bin/python3 -B deploy/check
	test -e target/tools/deploy/absent || $(IDLE) target/tools/deploy/bin/python3 -m ruff check --no-cache .ci/api
	test -e target/tools/deploy/absent || $(IDLE) target/tools/deploy/bin/python3 -m mypy --strict --cache-dir /dev/null .ci/api
	$(IDLE) .ci/tools-shellcheck
	target/tools/shellcheck/usr/bin/shellcheck --external-sources .ci/api/rustdoc .ci/run .ci/test-api .ci/drill-hosts .ci/image .ci/tools-* \
		simulations/drill/src/hosts/kubeadm/pod-network.sh
	cmp deploy/monitoring/alerts.yaml deploy/helm/requorum/files/alerts.yaml

test-processes-short:
	.ci/tools-azurite
	test ! -e target/tools/azurite || target/debug/drill --store azurite quorum-lost
	target/debug/drill snapshots
	target/debug/drill prepared
	target/debug/drill lock-moved
	for round in 1 2; do target/debug/drill random --seed 172110 --round $$round || exit 1; done
	target/debug/drill --lock s3 older-table:repaired

test-guides:
	target/debug/drill --prometheus target/tools/prometheus operator

test-processes: test-processes-short
	$(JOB) $(MAKE) test-guides
	$(JOB) cargo test --workspace --locked -- --ignored --skip in_a_child_process --skip kubernetes:: --skip members::slow_ --skip sites::slow_
	.ci/drill-store versitygw snapshots:chain
	test ! -e target/tools/etcd-3.7 || target/debug/drill --etcd target/tools/etcd-3.7/bin quorum-lost
	test ! -e target/tools/etcd-3.7 || REQUORUM_ETCD_DIR=$(CURDIR)/target/tools/etcd-3.7/bin \
		$(JOB) cargo test --workspace --locked --test cluster -- --include-ignored leased_keys:: rejoins_with_a_password
	test ! -e target/tools/etcd-3.5.16 || REQUORUM_ETCD_DIR=$(CURDIR)/target/tools/etcd-3.5.16/bin \
		$(JOB) cargo test --workspace --locked --test cluster diverged::

test-seeds:
	$(IDLE) target/proof/simulate --seeds 100
	$(IDLE) target/proof/simulate --seeds 40 --production --members 3
	$(IDLE) target/proof/simulate --seeds 100 --from 1000000000 --manual-work
	for profile in $(PROFILES); do \
		$(IDLE) target/proof/simulate --profile $$profile --seeds 60 --from $(NEW_SEEDS) && \
		$(IDLE) target/proof/simulate --profile $$profile --seeds 12 --from $$(($(NEW_SEEDS) + 60)) --lock s3 && \
		$(IDLE) target/proof/simulate --profile $$profile --seeds 2 --from $$(($(NEW_SEEDS) + 72)) --production && \
		$(IDLE) target/proof/simulate --profile $$profile --seeds 100 $(STATEMENTS) || exit 1; \
	done
	$(IDLE) target/proof/simulate --profile pods --seeds 74 --from $(NEW_SEEDS)

test-explorer: test-seeds
	$(IDLE) target/proof/explore --members 3
	$(IDLE) target/proof/explore --mutants

test-models: test-explorer
	$(IDLE) cargo check --workspace --locked $(RELEASED)
	$(IDLE) cargo test --workspace --locked --test async_agent -- seed snapshots_stay_restorable

STATEMENTS = --statements --production --minutes 1
PROFILES = default survivor-first witness witness-survivor-first

# Each commit tests new seeds, derived from its id. A failing seed prints the command that replays it.
NEW_SEEDS = $$((0x$$(git rev-parse --short=12 HEAD 2>/dev/null || date +%s) % 1000000000000))

# Compiles the crates as in a release, without the explorer's hooks in `protocol`.
RELEASED = --config profile.dev.package.protocol.debug-assertions=false \
	--config profile.dev.package.sim-model.debug-assertions=false

# Explores every sub-model with three to five members, and runs every mutant and 2,000 new seeds of each profile.
prove: tools proof
	target/proof/explore --members 3
	target/proof/explore --members 4 --bound 40000
	target/proof/explore --members 5 --bound 40000
	target/proof/explore --mutants
	ASYNC_SEEDS=400 cargo test --workspace --locked --test async_agent
	$(MAKE) prove-seeds

# Runs 2,000 seeds of each profile. They are new in each run, unless FROM=SEED names the first.
prove-seeds: proof
	from=$(or $(FROM),$$(date +%s)0000); failed=0; \
	for profile in $(PROFILES); do \
		echo "profile $$profile, from seed $$from"; \
		target/proof/simulate --profile $$profile --seeds 1300 --from $$from || failed=1; \
		target/proof/simulate --profile $$profile --seeds 500 --from $$((from + 1300)) --lock s3 || failed=1; \
		target/proof/simulate --profile $$profile --seeds 200 --from $$((from + 1800)) --production || failed=1; \
		target/proof/simulate --profile $$profile --seeds 2000 --from $$from $(STATEMENTS) || failed=1; \
	done; \
	target/proof/simulate --profile pods --seeds 2000 --from $$from || failed=1; \
	exit $$failed

# Builds the explorer and the simulator, optimized and with assertions.
proof:
	$(JOB) cargo build --locked --profile proof -p sim-model --bins

# Draws the picture in README.md from a real run.
picture: build
	target/debug/drill quorum-lost --report target/picture >/dev/null
	cp target/picture/quorum-lost.svg docs/recovery.svg

# Compares the cost of a snapshot with etcd's raw stream. Run it on an idle machine.
bench-snapshots: tools
	cargo run --release --locked -p sim-bench --bin bench-snapshots

# Counts store requests as members, other clusters and old snapshots increase.
bench-growth: build
	target/debug/bench-growth

# Compares the time of a restore with a scripted recovery. Run it on an idle machine.
bench-recovery: tools
	cargo build --release --locked --workspace --bin requorum --bin bench-recovery
	target/release/bench-recovery $(if $(CASES),--cases $(CASES)) $(if $(LINKS),--links $(LINKS)) \
		$(if $(REDUNDANCY),--redundancy $(REDUNDANCY))

# Prices the requests of a healthy cluster. Takes 70 minutes, mostly idle.
bench-cost: build
	target/debug/bench-cost

# Prices the storage and requests of clusters with Kubernetes' kind of data. Takes 90 minutes.
bench-storage: tools
	cargo build --release --locked --workspace --bin requorum --bin bench-storage
	target/release/bench-storage

# Compares the time of `keys restore` with that of `snapshot get`. Run it on an idle machine.
bench-keys: tools
	cargo build --release --locked --workspace --bin requorum --bin bench-keys
	target/release/bench-keys

# Compares the time of `kube deleted` with that of `snapshot get`. Takes 25 minutes on an idle machine.
bench-kube: tools
	cargo build --release --locked --workspace --bin requorum --bin bench-keys
	target/release/bench-keys --kube

DRILLS = quorum-lost one-member-lost all-disks-lost snapshots

# Builds all programs.
build: tools
	cargo build --workspace --locked --bins

# Fetches etcd and protoc.
tools:
	.ci/tools

PREFIX ?= /opt

# Installs the program as requorum and as etcdadm.
install: tools
	cargo build --release --locked -p requorum
	install -D target/release/requorum $(DESTDIR)$(PREFIX)/bin/requorum
	install target/release/requorum-gate $(DESTDIR)$(PREFIX)/bin/
	ln -sf requorum $(DESTDIR)$(PREFIX)/bin/etcdadm

UNITS = $(DESTDIR)/etc/systemd/system

# Installs the units, for hosts where systemd runs etcd.
install-systemd:
	install -d $(UNITS) $(DESTDIR)/etc/tmpfiles.d $(DESTDIR)/etc/sysusers.d
	install -m 644 deploy/systemd/*.service deploy/systemd/*.timer $(UNITS)/
	for file in deploy/systemd/*.d/*; do install -D -m 644 $$file $(UNITS)/$${file#deploy/systemd/} || exit 1; done
	install -m 644 deploy/systemd/requorum.tmpfiles.conf $(DESTDIR)/etc/tmpfiles.d/requorum.conf
	install -m 644 deploy/systemd/requorum.sysusers.conf $(DESTDIR)/etc/sysusers.d/requorum.conf
	test -n "$(DESTDIR)" || { systemd-sysusers && systemd-tmpfiles --create && systemctl daemon-reload; }

# Makes a .deb, an .rpm and a tarball in target/package. Checking them needs root. PROGRAM=FILE packs that build.
package: tools
	.ci/package $(PROGRAM)
	.ci/package-check target/package/*.deb

# Makes the image and the chart in target/image, without a daemon. Needs micromamba. PROGRAM=FILE packs that build.
image: tools
	.ci/image $(PROGRAM)

# Formats the sources.
fmt:
	cargo fmt --all
