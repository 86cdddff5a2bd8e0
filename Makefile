# `make demo` runs three zones, `make test` runs all tests, `make help` lists the other targets.

# 1.26.8 and older have a remotely crashable HTTP/2 server.
export GOTOOLCHAIN := go1.26.11
export CGO_ENABLED := 0

# The second assignment makes git run only once.
VERSION    ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
VERSION    := $(VERSION)
BIN        := bin/grayfed
LDFLAGS    := -s -w -X main.version=$(VERSION)
# The time of the commit, so that the same commit gives the same archives.
SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct 2>/dev/null || echo 0)
PACKAGES   := ./...
FUZZTIME   ?= 5s
DEMO_FLAGS ?=
LAB_FLAGS  ?=
BENCH      ?= .
SOAK       ?= 1
PEERBENCH_FLAGS ?=
POLICY_FILES ?= deploy/policy/example

.PHONY: help
help: ## List the targets
	@awk -F':.*## ' '/^[a-z][a-z-]*:.*## /{printf "  %-13s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: build
build: ## Build bin/grayfed, one static binary
	go build -trimpath -ldflags '$(LDFLAGS)' -o $(BIN) ./cmd/grayfed

LINUX := bin/linux-amd64/grayfed bin/linux-arm64/grayfed
.PHONY: $(LINUX)
$(LINUX): bin/linux-%/grayfed:
	GOOS=linux GOARCH=$* go build -trimpath -buildvcs=false -ldflags '$(LDFLAGS)' -o $@ ./cmd/grayfed

.PHONY: image
image: $(LINUX) ## Build the container image for amd64 and arm64 in bin/image
	go run ./deploy/container -out bin/image -version '$(VERSION)' -created $(SOURCE_DATE_EPOCH) \
		-revision "$$(git rev-parse HEAD 2>/dev/null)" $(LINUX)

.PHONY: release
release: image ## Build archives, images, SBOMs and checksums for Linux in bin/release
	VERSION='$(VERSION)' SOURCE_DATE_EPOCH=$(SOURCE_DATE_EPOCH) deploy/release.sh
	@cat bin/release/SHA256SUMS

.PHONY: release-check
release-check: release ## Build the release a second time, in another folder, and compare
	rm -rf .cache/release && git clone -q . .cache/release
	$(MAKE) -C .cache/release release
	diff bin/release/SHA256SUMS .cache/release/bin/release/SHA256SUMS
	rm -rf .cache/release

.PHONY: demo
demo: build ## Run three zones on this machine (DEMO_FLAGS='--for 30s' stops after 30 s)
	$(BIN) dev $(DEMO_FLAGS)

.PHONY: recording
recording: ## Record the README's quick start again, as .github/demo.svg
	go test -count 1 -run '^TestDemoRecording$$' ./cmd/grayfed -update

.PHONY: consul
consul: ## Fetch the Consul agent that the tests and the lab run, unless it is installed
	deploy/consul/fetch.sh

.PHONY: grpcurl
grpcurl: # the gRPC client that the documentation and its tests use
	@command -v grpcurl >/dev/null || go build -trimpath -ldflags '-s -w' -modfile=.tools/grpcurl.mod -o .cache/grpcurl github.com/fullstorydev/grpcurl/cmd/grpcurl

.PHONY: conftest
conftest: # runs the policies of deploy/policy
	@command -v conftest >/dev/null || go build -trimpath -ldflags '-s -w' -modfile=.tools/conftest.mod -o .cache/conftest github.com/open-policy-agent/conftest

.PHONY: policy
policy: conftest ## Test the policies of deploy/policy, and check POLICY_FILES with them
	PATH="$$PATH:$(CURDIR)/.cache" conftest verify --strict --policy deploy/policy/rules
	PATH="$$PATH:$(CURDIR)/.cache" deploy/policy/check.sh $(POLICY_FILES)

.PHONY: lab
lab: build consul nets ## Run three zones in network namespaces, with Consul, as root (LAB_FLAGS='--for 30s')
	$(BIN) dev --namespaces $(LAB_FLAGS)

.PHONY: nets
nets: # tools that create network namespaces and links
	@command -v ip >/dev/null && command -v nft >/dev/null || { apt-get update -qq && apt-get install -y -qq iproute2 nftables; }

.PHONY: containers
containers: # programs for the tests of deploy
	@command -v runc >/dev/null && command -v systemd-nspawn >/dev/null && command -v openssl >/dev/null && command -v curl >/dev/null || \
		{ apt-get update -qq && apt-get install -y -qq runc systemd-container openssl curl; }

.PHONY: balancers
balancers: # programs for the tests of deploy/loadbalancer and cmd/peerbench
	@cmd/peerbench/install.sh haproxy nginx nginx-stream wrk

# Debian's package would also install a server and start it.
.PHONY: promtool
promtool: # checks the alerts of deploy/prometheus; its server answers the checks of edge/release
	@command -v promtool >/dev/null && command -v prometheus >/dev/null || [ -x .cache/prometheus-server ] || { apt-get update -qq && rm -rf .cache/prometheus && \
		mkdir -p .cache/prometheus && cd .cache/prometheus && apt-get -o APT::Sandbox::User=root download -qq prometheus && \
		dpkg-deb -x prometheus_*.deb . && mv usr/bin/promtool .. && mv usr/bin/prometheus ../prometheus-server && cd .. && rm -r prometheus; }

.PHONY: browser
browser: # for the test of CORS
	@command -v chromium >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends chromium; }

# The package redis-server would start a service. Its program is only a link to one of redis-tools.
.PHONY: redis
redis: # the store of global rate limits
	@command -v redis-server >/dev/null || command -v redis-check-rdb >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends redis-tools; }

.PHONY: test
test: consul nets grpcurl conftest containers balancers promtool browser redis ## Run every test
	go vet $(PACKAGES)
	go test -timeout 10m $(PACKAGES)

.PHONY: race
race: consul nets grpcurl conftest containers balancers promtool browser redis ## Run every test under the race detector (needs a C compiler)
	@command -v $${CC:-gcc} >/dev/null || { apt-get update -qq && apt-get install -y -qq gcc libc6-dev; }
	CGO_ENABLED=1 go test -race -short -timeout 20m $(PACKAGES)

.PHONY: lint
lint: ## Run the linters, pinned in .tools/go.mod
	go tool -modfile=.tools/go.mod golangci-lint run $(PACKAGES)

.PHONY: fuzz
fuzz: ## Run every fuzz target for FUZZTIME each
	@set -e; for package in $$(go list $(PACKAGES)); do \
		targets=$$(go test -list '^Fuzz' $$package | grep '^Fuzz' || true); \
		for target in $$targets; do \
			echo "$$package $$target"; \
			go test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) $$package; \
		done; \
	done

.PHONY: bench
bench: ## Run the micro benchmarks (BENCH=regexp selects some)
	go test -run '^$$' -bench '$(BENCH)' -benchmem $(PACKAGES)

.PHONY: simulate
simulate: ## Simulate everyday failures and compare with models of Envoy and HAProxy (2 minutes)
	go test -v -count 1 -run '^TestTroubles$$' ./edge/ -soak

.PHONY: soak
soak: ## Run the long tests, about 4 hours: gRPC, reloads, large bodies, bursts, overload, and both codecs (SOAK=10: ten times as long for the codecs)
	go test -v -timeout 30m -run '^(TestGRPCInterop|TestConfigurationsChangeUnderLoad|TestLargeBodiesPass|TestBodiesThatMoveAreNotCut|TestBurst|TestSlowBodiesLeaveRoom|TestOverloadedEdge)$$' ./edge/ -soak
	go test -v -timeout 0 -run '^TestModel' ./edge/http1 ./edge/http2 -sequences $(SOAK)0000000
	go test -v -timeout 0 -run '^TestStress$$' ./edge/exchange -requests $(SOAK)0000000

.PHONY: rolling
rolling: balancers ## Restart all edges 20 times behind HAProxy, under 1,000,000 requests (15 minutes)
	go test -v -count 1 -timeout 0 -run '^TestRollingRestart$$/^alone$$' ./deploy/loadbalancer -restarts 20

.PHONY: failover
failover: consul nets ## Count wrong DNS answers in 200 faults of Consul and gossip and 200 rolling restarts, as root (30 minutes, needs an idle machine)
	go test -v -count 1 -timeout 0 -parallel 4 ./deploy/consul -faults 200 -restarts 100

.PHONY: drills
drills: build consul nets ## Run and measure all drills in the lab, as root (70 minutes, needs an idle machine)
	@missed=; \
	run() { $(BIN) drill run "$$@" --target lab --out reports || missed="$$missed $$1"; }; \
	for name in $$($(BIN) drill list | awk 'NR > 1 {print $$1}'); do run $$name; done; \
	run az-loss --runs 50; run az-loss-both-primaries --runs 20; run asymmetric-partition --runs 20; \
	if [ -n "$$missed" ]; then echo "missed:$$missed"; exit 1; fi

.PHONY: peerbench
peerbench: build ## Compare CPU and memory with nginx, HAProxy, Caddy and net/http (PEERBENCH_FLAGS='-rounds 3')
	cmd/peerbench/install.sh
	go build -trimpath -o bin/peerbench ./cmd/peerbench
	@set -e; for mode in load tls h2 routes idle; do bin/peerbench -mode $$mode $(PEERBENCH_FLAGS); done

.PHONY: fedbench
fedbench: build ## Measure the federation: registration, a zone's death, 100,000 instances
	go build -trimpath -o bin/peerbench ./cmd/peerbench
	@set -e; for mode in register kill instances; do bin/peerbench -mode $$mode $(PEERBENCH_FLAGS); done

.PHONY: configbench
configbench: build ## Measure grayfed apply: latency, 10,000 routes, killed processes, Git, repairs (7 minutes)
	go build -trimpath -o bin/peerbench ./cmd/peerbench
	@failed=; for mode in apply apply-large apply-kill apply-git; do \
		echo "== $$mode"; bin/peerbench -mode $$mode $(PEERBENCH_FLAGS) || failed="$$failed $$mode"; \
	done; \
	echo "== repairs"; \
	if log=$$(go test ./edge -count 1 -run TestCorruptedViewsAreRepaired -corruptions 100 -v 2>&1); then \
		echo "$$log" | sed -n 's/.*\(corrupted views repaired.*\)/\1 (goal: all 100, within 2 s)/p'; \
	else echo "$$log" | tail -n 50; failed="$$failed repairs"; fi; \
	if [ -n "$$failed" ]; then echo "failed:$$failed"; exit 1; fi

# SIMULATION_FLAGS= runs the short simulation.
SIMULATION_FLAGS ?= -full

.PHONY: releasebench
releasebench: build ## Measure releases: aborts, a harmful canary, 1,000,000 users, false alarms, cost (17 minutes)
	go build -trimpath -o bin/peerbench ./cmd/peerbench
	@failed=; for mode in abort abort-no-etcd release-harm release-users release-cost; do \
		echo "== $$mode"; bin/peerbench -mode $$mode $(PEERBENCH_FLAGS) || failed="$$failed $$mode"; \
	done; \
	echo "== simulation"; \
	go test ./federation/rollout/... -run TestSimulation -v -count 1 -timeout 30m $(SIMULATION_FLAGS) || failed="$$failed simulation"; \
	echo "== cohort"; \
	go test ./edge/lane -run '^$$' -bench Cohort -benchmem | awk '/floor/ { floor = $$3 } /running/ { running = $$3; allocations = $$(NF-1) } END { \
		printf "%.0f ns and %d allocations per request, above a floor of %.0f ns that fills the header (goal: 200 ns, 0)\n", running - floor, allocations, floor; \
		exit !running || running - floor > 200 || allocations > 0 }' || failed="$$failed cohort"; \
	if [ -n "$$failed" ]; then echo "failed:$$failed"; exit 1; fi

.PHONY: authbench
authbench: ## Measure JWT checks, 1,000,000 forged release tags, and the start of a preview (3 minutes)
	go test -v -count 1 -run '^TestCorpus$$' -bench . ./edge/filter/auth/jwt
	go test -v -count 1 -timeout 30m -run '^TestForgedTags' ./edge/gateway -forged-tags 1000000
	go test -v -count 1 -run '^TestPreview$$' ./cmd/grayfed -preview-runs 10

.PHONY: quotabench
quotabench: redis ## Measure quotas: cost, memory, accuracy with and without Redis; fail over Sentinel and Cluster (2 minutes)
	@failed=; for package in ./edge/filter/ratelimit ./edge/quota ./edge/quota/redis ./edge; do \
		go test -v -count 1 -run '^Test(QuotaFigures|Sentinel|Cluster)$$' $$package -quotabench || failed="$$failed $$package"; \
	done; \
	if [ -n "$$failed" ]; then echo "failed:$$failed"; exit 1; fi

.PHONY: clean
clean: ## Remove binaries and reports
	rm -rf bin reports
