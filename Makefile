# `make help` lists the targets. They fetch etcd and protoc into target/tools if the machine has none. Nothing outside
# target/ is changed but the caches of cargo, pip and Go.

export REQUORUM_ETCD_DIR ?= $(CURDIR)/target/tools/etcd/bin

.PHONY: drill help check test test-system prove proof drill-sites drill-hosts drill-stores drill-azure drill-patroni picture build tools install install-systemd package image
.PHONY: bench-cost bench-growth bench-keys bench-kube bench-recovery bench-snapshots bench-storage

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

# Runs the quick checks before a commit.
check: tools
	@.ci/suites check

# Runs the tests, and each main job with real etcd. Needs no root, Go or Python.
test: tools
	@.ci/suites test

# Runs the slow suites, or those in SUITES. Needs root, Go, Python, npm and micromamba.
test-system: tools
	@.ci/suites build
	@.ci/suites --keep-going $(or $(SUITES),system)

# Explores every sub-model with three to five members, and runs 2,000 new seeds of each profile. FROM=SEED names the first.
prove: tools proof
	target/proof/explore --members 3
	target/proof/explore --members 4 --bound 40000
	target/proof/explore --members 5 --bound 40000
	ASYNC_SEEDS=400 cargo test --workspace --locked --test async_agent
	from=$(or $(FROM),$$(date +%s)0000); failed=0; \
	for profile in default survivor-first witness witness-survivor-first; do \
		echo "profile $$profile, from seed $$from"; \
		target/proof/simulate --profile $$profile --seeds 1300 --from $$from || failed=1; \
		target/proof/simulate --profile $$profile --seeds 500 --from $$((from + 1300)) --lock s3 || failed=1; \
		target/proof/simulate --profile $$profile --seeds 200 --from $$((from + 1800)) --production || failed=1; \
		target/proof/simulate --profile $$profile --seeds 2000 --from $$from --statements --production --minutes 1 || failed=1; \
	done; \
	target/proof/simulate --profile pods --seeds 2000 --from $$from || failed=1; \
	exit $$failed

# Builds the explorer and the simulator, optimized and with assertions.
proof:
	cargo build --locked --profile proof -p sim-model --bins

# Shows that two nodes or two sites survive the loss of either. Needs no root.
drill-sites: build
	cargo test --workspace --locked --test cluster -- --include-ignored --nocapture --test-threads 1 sites::

# Runs the systemd and host-failure drills. Needs root.
drill-hosts: build
	REQUORUM_HOSTS_REQUIRED=1 .ci/drill-hosts --all

# Runs all drills on Ceph and on versitygw.
drill-stores: build
	.ci/drill-store ceph --all
	.ci/drill-store versitygw --all
	.ci/drill-store ceph --lock dynamodb snapshots:chain

# Runs the contract tests, the main drills, a failover and 30 minutes of random faults on Azurite. Needs npm.
drill-azure: build
	.ci/tools-azurite
	cargo test --workspace --locked --test contracts --test cluster -- --include-ignored azure
	for name in quorum-lost one-member-lost all-disks-lost snapshots; do target/debug/drill --store azurite $$name || exit 1; done
	target/debug/drill random --store azurite --seed 1 --minutes 30

# Runs Debian's Patroni and PostgreSQL through a loss of quorum.
drill-patroni: build
	.ci/tools-patroni
	target/debug/drill --patroni target/tools/patroni patroni
	target/debug/drill --patroni target/tools/patroni patroni-sites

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
