# make help lists the targets.

GO ?= go
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
MAKEFLAGS += --no-print-directory
.DEFAULT_GOAL := check

# tools/ has the versions of the tools and no package.
MODULES := $(sort $(dir $(shell find . -name go.mod -not -path './.*/*' -not -path './tools/*')))
SYSTEMS ?= linux darwin windows
FUZZTIME ?= 5s
# For each package. It only catches hangs, so it leaves room for a busy machine.
TIMEOUT ?= 20m
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64
SERVERS := redis-server:redis-server redis-sentinel:redis-sentinel beanstalkd:beanstalkd memcached:memcached

.PHONY: demo test check format vet staticcheck house vuln fuzz peers peers-cluster killrun resumerun differential servers

# 100,000 jobs made of the files of the Go installation, into a job controller inside the process, and back.
demo: ## Submit 100,000 jobs to an embedded server and verify them
	cd jobs && $(GO) build -o bin/jobsub ./cmd/jobsub && bin/jobsub demo

# Tests whose server is missing are skipped and counted; FULLDUPLEX_REQUIRE_SERVERS=1 makes them fail.
test: servers tools/bin/gotestsum ## Run all tests under the race detector, against real servers
	@GO=$(GO) .ci/test $(TIMEOUT)

# -short skips the slow tests and those that need a server.
QUICK_PACKAGES := carry panics pool fdengine/... cluster/... proto/... redis/... beanstalkd internal/testrig/faults/recovery
.PHONY: quick
quick: ## Test the core and the clients without servers, in under a minute (ARGS=)
	$(GO) test -short -timeout $(TIMEOUT) $(QUICK_PACKAGES:%=./%) $(ARGS)

# A stale pin is normal on a branch, so it is a warning here and an error in installcheck.
check: format vet staticcheck house ## Run format, vet, staticcheck and house (the default)
	@[ ! -e .git ] || .ci/pin check || true

.PHONY: help compat fixtures dist installcheck pin tidy FORCE
help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  %-14s %s\n", $$1, $$2}' Makefile

compat: servers tools/bin/apidiff ## Compare API, flags, routes and stored formats with every release
	@.ci/compat check

fixtures: servers ## Record the fixtures of a new release (RELEASE=commit)
	@.ci/compat record $(RELEASE)

dist: tools/bin/nfpm ## Build archives, .deb packages and checksums in dist/ (VERSION=, PLATFORMS=)
	@.ci/dist dist $(PLATFORMS)

installcheck: tools/bin/nfpm ## Install from git, the archive and the .deb, and run the result
	@.ci/installcheck

.PHONY: portability
portability: vet installcheck ## Run vet for all systems, and installcheck

pin: ## Update the root module's version in the nested modules, offline
	@.ci/pin update $(COMMIT)

tidy: ## Run go mod tidy in every module
	@.ci/pin tidy

# Builds the tool of that name in tools/go.mod. The go command decides whether it is up to date.
tools/bin/%: FORCE
	@GOWORK=off $(GO) build -C tools -o bin/$* $$(grep '/$*$$' tools/go.mod)

format: ## Check formatting
	@bad=$$(gofmt -l .); if [ -n "$$bad" ]; then echo "not formatted:"; echo "$$bad"; exit 1; fi

# Code compiled for another system only supplies types, so it is not optimized.
vet: ## Run go vet for Linux, macOS and Windows (SYSTEMS=)
	@for s in $(SYSTEMS); do echo "vet $$s"; \
	  if [ $$s = "$$($(GO) env GOHOSTOS)" ]; then GOOS=$$s $(GO) vet work; \
	  else GOOS=$$s $(GO) vet -gcflags='all=-N -l -dwarf=false' work; fi; \
	done

# Its settings are in staticcheck.conf. For this system only: what no system uses shows here, what one lacks in vet.
staticcheck: tools/bin/staticcheck ## Run staticcheck
	@bin=$$PWD/tools/bin/staticcheck; bad=; for m in $(MODULES); do (cd $$m && "$$bin" ./...) || bad="$$bad $$m"; done; \
	if [ -n "$$bad" ]; then echo "staticcheck failed in:$$bad"; exit 1; fi

# Known vulnerabilities of what is used, by govulncheck and the database at vuln.go.dev. DB=x for another one: a URL, or
# a directory with a copy. Not part of check: the answer changes without the code.
vuln: ## Look for known vulnerabilities (DB=)
	@.ci/vuln '$(DB)' $(MODULES)

# Import table and leak checks. Never from the test cache.
house: ## Check import rules, leak checks and the code in the docs
	$(GO) test -count=1 ./internal/testrig/house

# Each fuzz target for FUZZTIME.
fuzz: ## Run each fuzz target (FUZZTIME=)
	.ci/fuzz $(FUZZTIME) $(MODULES)

# The engine's benchmarks, in benchstat's format. They need no server. ARGS passes flags such as -count=10.
.PHONY: bench
bench: ## Benchmark the engine (ARGS=)
	$(GO) test -run '^$$' -timeout 60m -bench . ./bench $(ARGS)

# Compares this library with other clients in about eleven minutes, and updates docs/PERFORMANCE.md and its chart.
# QUICK=1 runs three rounds, BARS=W,C selects targets, and LOADS= and PEERS= select by regular expression. These only print,
# except that BARS=P updates the producer's tables. BASELINE=commit also prints the ratios to the library at that commit.
PEERS_FLAGS = -write $(if $(QUICK),-quick) $(if $(ROUNDS),-rounds $(ROUNDS)) $(if $(BASELINE),-baseline '$(BASELINE)') \
  $(if $(value LOADS),-loads '$(value LOADS)') $(if $(value PEERS),-peers '$(value PEERS)')
peers: servers ## Benchmark against other clients (QUICK=1, BARS=, LOADS=, PEERS=, ROUNDS=, BASELINE=commit)
	cd bench/peers && $(GO) build -o bin/peers . && bin/peers $(strip $(PEERS_FLAGS) $(if $(BARS),-bars $(BARS)))

# Compares Redis Cluster clients in steady state and while a primary is killed, in about seven minutes, and updates
# docs/PERFORMANCE.md. The variables are those of peers; LOADS= and PEERS= skip the kill.
peers-cluster: servers ## Benchmark against other Redis Cluster clients (QUICK=1, LOADS=, PEERS=, ROUNDS=, BASELINE=commit)
	cd bench/peers && $(GO) build -o bin/peers . && bin/peers -cluster $(strip $(PEERS_FLAGS))

# 100,000 random programs on the engine, held against its promises. FIRST=n for other ones.
.PHONY: model
model: ## Check 100,000 random programs against the engine's model (FIRST=)
	$(GO) test -count=1 -timeout 60m -run '^TestModel$$' ./fdengine -model.programs=100000 -model.first=$(or $(FIRST),1) -model.shrink=1m

# 100,000 random commands through the engine and through another client, one at a time: the same replies.
differential: servers ## Compare the replies to random commands with another client's
	cd bench/peers && $(GO) test -v -timeout 20m ./differential -args -differential.commands=100000

# jobsub interrupted ten times by SIGINT and ten times by SIGKILL during 100,000 jobs, and resumed each time.
resumerun: servers ## Interrupt, kill and resume jobsub
	cd jobs && $(GO) test -v -timeout 20m -run InterruptedAndKilled ./cmd/jobsub -args -resume.jobs=100000 -resume.count=10 -resume.rate=20000

# 200,000 jobs at 20,000 a second while the server is killed with -9 and started again five times, for streams,
# lists and tubes, with jobs that are never retried and with jobs that are.
killrun: servers ## Submit jobs while Redis and beanstalkd are killed
	cd jobs && $(GO) test -v -timeout 10m -run Kill9 ./target -args -kill.jobs=200000 -kill.count=5

# 300,000 jobs and more submitted to three nodes of jobd, while primaries are killed with -9, halted and told to end, and
# at times all nodes killed at once: in under four minutes. Each acknowledged job must be there, once,
# and without the check of ids the same run must find duplicates.
.PHONY: failover
failover: ## Submit jobs while jobd leaders are killed
	cd jobs && $(GO) test -count=1 -v -timeout 10m -run 'SameRun|ToPrimaries' ./cmd/jobd \
	  -args -failover.faults=25 -failover.batch=128 -failover.every=700ms -failover.control

# Random faults against a jobd cluster. SEED=n repeats a run; ARGS passes further flags.
.PHONY: chaos
chaos: ## Inject random faults into a jobd cluster (SEED=, ARGS=)
	@cd jobs && $(GO) run ./internal/chaos $(if $(SEED),-seed $(SEED)) $(ARGS)

# What clients of a job controller see while its primary is killed with -9 twenty times, held against a model: histories
# of concurrent submits and reads are linearizable, or a picture shows where not. A scheduler is killed in the second that
# an entry is due. SEED=n makes the random choices of an earlier run again.
.PHONY: histories
histories: ## Check that jobd histories are linearizable (SEED=)
	cd jobs && $(GO) test -v -count=1 -timeout 10m -run 'Linearizable|AnEntry' ./cmd/jobd -args \
	  -history.kills=20 -history.seed=$(or $(SEED),0) -schedule.minute

# Faults at every place, judged by the servers, in about a quarter of an hour: docs/TESTING.md. SEED=n makes the random
# choices of an earlier run again.
.PHONY: faults
faults: export FULLDUPLEX_REQUIRE_SERVERS := 1
faults: servers ## Run the full fault injection and soak tests (SEED=)
	@seed=$(or $(SEED),$$RANDOM); echo "seed $$seed"; bad=; \
	$(GO) test -race -count=1 -p 1 -timeout 30m ./internal/testrig/faults/{consumers,hostile,soak} -args -faults.full -faults.seed=$$seed || bad=1; \
	$(GO) test -race -count=1 ./internal/testrig/relay || bad=1; \
	if [ -n "$$bad" ]; then echo "failed with seed $$seed"; exit 1; fi

# What callers see while servers elect, halt, lie, move slots, come and go: a line for each scenario, in about four
# minutes. Without the race detector: the gaps are measured.
.PHONY: cluster
cluster: export FULLDUPLEX_REQUIRE_SERVERS := 1
cluster: servers ## Run the Redis Cluster and Sentinel failover scenarios
	@$(GO) test -count=1 ./redis -run TestPipelinesDuringSlotMigration -pipeline.moves 40 -pipeline.seed $(or $(SEED),1)
	@$(GO) test -c -o bin/failover ./internal/testrig/faults/failover
	@bin/failover -test.timeout 10m -faults.full

# A million jobs and more through the Redis producers, under 108 random faults, in about three minutes. SEED=n repeats
# the faults of a run; ARGS=-test.v prints them.
.PHONY: producer
producer: export FULLDUPLEX_REQUIRE_SERVERS := 1
producer: servers ## Inject random faults under the Redis producers (SEED=, ARGS=)
	@$(GO) test -c -o bin/producer ./internal/testrig/faults/producer
	@seed=$(or $(SEED),$$RANDOM); echo "seed $$seed"; bin/producer -test.timeout 15m -faults.full -faults.seed=$$seed $(ARGS)

# Changes one operator of the core at a time and runs the tests, which should notice: docs/TESTING.md. By hand only, it
# takes hours. The time that a mutant has is measured by a first run of the tests, which must not come from the cache.
.PHONY: mutants
mutants: tools/bin/gremlins ## Run mutation tests on the core (takes hours)
	for p in carry fdengine; do \
	  GOFLAGS="$$($(GO) env GOFLAGS) -count=1" tools/bin/gremlins unleash --timeout-coefficient 5 --output-statuses lt ./$$p; \
	done

# The statements of the core that its own tests and those of redis run, in per cent by package. Below 95 is a failure.
CORE := carry fdengine panics pool
comma := ,
space := $(subst ,, )
.PHONY: cover
cover: ## Check the core's statement coverage
	@profile=$$(mktemp); trap 'rm -f "$$profile"' EXIT; \
	$(GO) test -count=1 -coverprofile="$$profile" -coverpkg=$(subst $(space),$(comma),$(CORE:%=./%)) $(CORE:%=./%) ./redis >&2; \
	awk '/^mode/ {next} {n[$$1]=$$2; hit[$$1]+=$$3} \
	  END {for (b in n) {p=b; sub(/\/[^\/]*$$/,"",p); sub(/.*\//,"",p); all[p]+=n[b]; if (hit[b]) ran[p]+=n[b]} \
	    for (p in all) {c=100*ran[p]/all[p]; printf "%-10s %.1f%% of %d statements\n",p,c,all[p]; bad=bad||c<95}; exit bad}' "$$profile"

# Installs the servers that the tests start, where that is possible; else says which packages have them.
servers: ## Install the servers that the tests start
	@missing=(); for s in $(SERVERS); do command -v "$${s%%:*}" >/dev/null || missing+=("$${s##*:}"); done; \
	if [ "$${#missing[@]}" -eq 0 ]; then exit 0; fi; \
	if [ "$$(id -u)" -eq 0 ] && command -v apt-get >/dev/null; then \
	  { apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -yq --no-install-recommends "$${missing[@]}"; } >&2 </dev/null \
	    || echo "could not install $${missing[*]}: tests that need them are skipped" >&2; \
	else echo "tests that need a server are skipped; the Debian packages are: $${missing[*]}" >&2; fi

# What virtual connections are worth to programs on other clients: a server killed with -9 under load; calls with and
# without them, whose ratio is 1.5 or more where nothing else runs; and the command suites of go-redis and redigo, which
# must fail where they fail without, and only there.
.PHONY: dropin
dropin: servers ## Run the go-redis and redigo suites over virtual connections
	@cd contrib/dropin && $(GO) test -count=1 -v -run IsKilled -bench CallersThatWork -benchtime 20x .
	@.ci/dropin redigo go-redis

# redis-benchmark straight to a server, through fdproxy, and through twemproxy where that is installed, in about five minutes.
.PHONY: proxy proxy-soak
proxy: servers ## Benchmark fdproxy (BASELINE=commit)
	.ci/proxy

proxy-soak: servers ## Check that fdproxy returns memory and connections after bursts of 5,000 clients
	$(GO) build -o bin/fdproxy ./fdproxy
	$(GO) test -count=1 -v -run Soak ./fdproxy -args -soak.fdproxy=$(CURDIR)/bin/fdproxy -soak.clients=5000 -soak.bursts=3

.PHONY: matrix frameworks
matrix: tools/bin/gotestsum ## Test redis/... and fdproxy on four Redis and Valkey versions (ARGS=)
	@.ci/matrix $(ARGS)

frameworks: servers ## Run job frameworks under faults, direct and through fdproxy (ARGS=)
	@.ci/frameworks $(ARGS)

.PHONY: peers-jobs backlog
peers-jobs: ## Benchmark jobd against NATS JetStream (ARGS=)
	@bench/queues/run $(ARGS)

backlog: ## Store, replicate and drain 4 GB of large jobs (ARGS=)
	@cd jobs && $(GO) run ./internal/backlog $(ARGS)
