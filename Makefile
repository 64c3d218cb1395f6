# make help lists the targets. docs/contributing/TESTING.md describes the long ones.

GO ?= go
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
MAKEFLAGS += --no-print-directory
.DEFAULT_GOAL := check

# The module in tools/ only pins tool versions; it has no package to check.
MODULES := $(sort $(dir $(shell find . -name go.mod -not -path './.*/*' -not -path './tools/*' -not -path '*/testdata/*')))
SYSTEMS ?= linux darwin windows
FUZZTIME ?= 5s
# The test timeout per package. It only catches hangs, so it leaves room for a busy machine.
TIMEOUT ?= 20m
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64
# Pairs of binary and Debian package.
SERVERS := redis-server:redis-server redis-sentinel:redis-sentinel beanstalkd:beanstalkd memcached:memcached lua5.4:lua5.4
RIG := ./internal/testrig

##@ Getting started
.PHONY: demo help servers

# The build needs no C compiler, and leaves out debug information to save time.
demo: ## Submit 100,000 jobs while the connection is cut, and verify them
	@echo "Building jobsub. The first time, downloading and compiling take one to three minutes."
	cd jobs && CGO_ENABLED=0 GOGC=400 $(GO) build -gcflags=all=-dwarf=false -ldflags=-w -o bin/jobsub ./cmd/jobsub
	jobs/bin/jobsub demo --cuts 5

help: ## List the targets
	@awk -F ':.*## ' '/^##@ / {printf "%s%s\n", gap, substr($$0, 5); gap = "\n"} \
	  /^[a-z0-9-]+:.*## / {printf "  %-14s %s\n", $$1, $$2}' Makefile

# Installs with apt-get when run as root. Otherwise it prints the names of the missing packages.
servers: ## Install the servers that the tests start
	@missing=(); for s in $(SERVERS); do command -v "$${s%%:*}" >/dev/null || missing+=("$${s##*:}"); done; \
	if [ "$${#missing[@]}" -eq 0 ]; then exit 0; fi; \
	if [ "$$(id -u)" -eq 0 ] && command -v apt-get >/dev/null; then \
	  { apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -yq --no-install-recommends "$${missing[@]}"; } >&2 </dev/null \
	    || echo "could not install $${missing[*]}: tests that need them are skipped" >&2; \
	else echo "tests that need a server are skipped; the Debian packages are: $${missing[*]}" >&2; fi

##@ Tests for every change
.PHONY: quick test test-long compat

# -short skips the slow tests and those that need a server.
QUICK_PACKAGES := carry panics pool fdengine/... cluster/... proto/... redis/... beanstalkd internal/testrig/faults/recovery \
	enqueue/... internal/jsontext internal/pickle internal/framework/...
quick: ## Test the core and the clients without servers, in under a minute (ARGS=)
	$(GO) test -short -timeout $(TIMEOUT) $(QUICK_PACKAGES:%=./%) $(ARGS)

# Tests whose server is missing are skipped and counted; FULLDUPLEX_REQUIRE_SERVERS=1 makes them fail.
test: servers tools/bin/gotestsum ## Test every package against real servers, under the race detector
	@GO=$(GO) .ci/test short $(TIMEOUT)

test-long: servers tools/bin/gotestsum ## Run the slow scenarios that test leaves out, listed in .ci/long-tests (RACE=all)
	@GO=$(GO) RACE=$(RACE) .ci/test long $(TIMEOUT)

compat: servers tools/bin/apidiff ## Compare API, flags and routes with the last release, and open the data of all (RELEASE=commit)
	@.ci/compat check $(RELEASE)

##@ Static checks
.PHONY: check format vet staticcheck house vuln

# A stale pin is normal on a branch, so it is a warning here and an error in installcheck.
check: format vet staticcheck house ## Run format, vet, staticcheck and house (the default)
	@[ ! -e .git ] || .ci/pin check || true

format: ## Check formatting
	@bad=$$(gofmt -l .); if [ -n "$$bad" ]; then echo "not formatted:"; echo "$$bad"; exit 1; fi

# Code compiled for another system only supplies types, so it is not optimized.
vet: ## Run go vet for Linux, macOS and Windows (SYSTEMS=)
	@for s in $(SYSTEMS); do echo "vet $$s"; \
	  if [ $$s = "$$($(GO) env GOHOSTOS)" ]; then GOOS=$$s $(GO) vet work; \
	  else GOOS=$$s $(GO) vet -gcflags='all=-N -l -dwarf=false' work; fi; \
	done

# Configured in staticcheck.conf. It checks only the host system; vet covers the others.
staticcheck: tools/bin/staticcheck ## Run staticcheck
	@bin=$$PWD/tools/bin/staticcheck; bad=; for m in $(MODULES); do (cd $$m && "$$bin" ./...) || bad="$$bad $$m"; done; \
	if [ -n "$$bad" ]; then echo "staticcheck failed in:$$bad"; exit 1; fi

# These tests read the whole repository, so a cached result could be stale.
house: ## Check import rules, leak checks and the code in the docs
	$(GO) test -count=1 $(RIG)/house

# Runs govulncheck against vuln.go.dev, or against the URL or directory in DB. It is not part of
# check, because its result can change while the code does not.
vuln: ## Look for known vulnerabilities (DB=)
	@.ci/vuln '$(DB)' $(MODULES)

##@ Long tests of all modules
.PHONY: volume

# make test and test-long run the same tests with fewer seeds and less data, and most long ones without -race.
RACE_TEST = GORACE=atexit_sleep_ms=0 $(GO) test -race -count=1 -parallel 8 -timeout $(TIMEOUT)
volume: export FULLDUPLEX_REQUIRE_SERVERS := 1
volume: SEED ?= 1
volume: servers ## Run the seeded and volume tests at their full size (SEED=)
	$(RACE_TEST) ./redis -redis.full -consumer.seed=$(SEED) -pipeline.seed=$(SEED) -producer.seed=$(SEED)
	$(GO) test -count=1 ./redis -run Alloc -redis.full
	$(RACE_TEST) ./redis/vconn -run 'Random|ResentPipeline|FewLargeReplies|Amid|LeftItsPipeline|NotReleasedDuring|CostsFewDials|ShareOne' \
	  -faults.full -differential.seeds=6 -differential.first=$(SEED)
	$(RACE_TEST) ./redis/internal/inorder -faults.full -order.pipelines=500
	$(RACE_TEST) ./fdengine -faults.full -model.programs=300
	$(RACE_TEST) ./cluster ./fdengine/bindingtest ./redis/internal/stream -args -faults.full
	$(RACE_TEST) ./pool -faults.full -fence.seeds=30
	$(RACE_TEST) ./beanstalkd ./enqueue ./jobs/internal/queue ./jobs/cmd/jobsub/internal/lanelog ./jobs/cmd/jobsub/internal/records -args -faults.full
	$(RACE_TEST) $(RIG)/faults/recovery ./jobs ./jobs/cmd/jobsub/internal/submit ./jobs/server ./jobs/cmd/jobsub/internal/target ./jobs/cmd/jobsub -args -faults.full
	$(RACE_TEST) ./jobs/internal/store -store.effort=2
	$(RACE_TEST) ./jobs/internal/node -node.seeds=4 -faults.full
	$(RACE_TEST) ./jobs/internal/jobdtest -run Crash -crash.points=5 -crash.seed=$(SEED)
	$(RACE_TEST) ./jobs/internal/chaos -run ShortRun

##@ Long tests of the engine
.PHONY: model faults fuzz cover mutants

# FIRST is the seed of the first program.
model: ## Check the engine, the pool and discovery against their models, at length (FIRST=)
	$(GO) test -count=1 -timeout 60m -run '^TestModel$$' ./fdengine -model.programs=100000 -model.first=$(or $(FIRST),1) -model.shrink=1m
	$(GO) test -count=1 -timeout 60m -run '^TestLedger$$' ./pool -ledger.programs=100000 -ledger.first=$(or $(FIRST),1)
	$(GO) test -count=1 -timeout 60m -run 'AgreesWithItsReference$$' ./cluster -reference.seeds=3000 -reference.first=$(or $(FIRST),1)

# Takes about 23 minutes. SEED repeats the random choices of an earlier run.
FAULT_SUITES ?= consumers hostile lone queueset rotation seams soak streamworker
faults: export FULLDUPLEX_REQUIRE_SERVERS := 1
faults: servers ## Run the full fault injection and soak tests (SEED=)
	@seed=$(or $(SEED),$$RANDOM); echo "seed $$seed"; bad=; \
	$(GO) test -race -count=1 -p 1 -timeout 30m $(FAULT_SUITES:%=$(RIG)/faults/%) -args -faults.full -faults.seed=$$seed || bad=1; \
	$(GO) test -race -count=1 ./fdproxy -run RotatingPassword -faults.full || bad=1; \
	$(GO) test -race -count=1 $(RIG)/relay || bad=1; \
	if [ -n "$$bad" ]; then echo "failed with seed $$seed"; exit 1; fi

fuzz: ## Run each fuzz target (FUZZTIME=)
	.ci/fuzz $(FUZZTIME) $(MODULES)

# Prints the coverage of each core package by the tests of the core and of redis. It fails below 95%.
CORE := carry fdengine panics pool
comma := ,
space := $(subst ,, )
cover: ## Check the core's statement coverage
	@profile=$$(mktemp); trap 'rm -f "$$profile"' EXIT; \
	$(GO) test -count=1 -coverprofile="$$profile" -coverpkg=$(subst $(space),$(comma),$(CORE:%=./%)) $(CORE:%=./%) ./redis >&2; \
	awk '/^mode/ {next} {n[$$1]=$$2; hit[$$1]+=$$3} \
	  END {for (b in n) {p=b; sub(/\/[^\/]*$$/,"",p); sub(/.*\//,"",p); all[p]+=n[b]; if (hit[b]) ran[p]+=n[b]} \
	    for (p in all) {c=100*ran[p]/all[p]; printf "%-10s %.1f%% of %d statements\n",p,c,all[p]; bad=bad||c<95}; exit bad}' "$$profile"

# Changes one operator at a time and expects a test to fail. gremlins derives the timeout of a mutant
# from a first test run, so that run must not come from the cache. It skips the conditions of `case`,
# which hold all rules of carry.Decide, so even an efficacy of 100% says nothing about those.
mutants: tools/bin/gremlins ## Run mutation tests on the core (takes hours)
	for p in carry fdengine; do \
	  GOFLAGS="$$($(GO) env GOFLAGS) -count=1" tools/bin/gremlins unleash --timeout-coefficient 5 --output-statuses lt ./$$p; \
	done

##@ Long tests of the Redis client and fdproxy
.PHONY: matrix managed fault-matrix cluster producer differential dropin frameworks proxy-soak

matrix: tools/bin/gotestsum ## Test redis/... and fdproxy on four Redis and Valkey versions (ARGS=)
	@.ci/matrix $(ARGS)

managed: servers ## Test each feature on Kvrocks and on imitations of managed services (ARGS=)
	@GO=$(GO) .ci/managed $(ARGS)

# Takes over an hour. ARGS selects servers, as in ARGS=redis-8.8+threads.
fault-matrix: ## Run cluster, producer, faults and resumerun on Redis 8.8 and Valkey 9.1 (SEED=, ARGS=, SUITES=)
	@.ci/fault-matrix $(ARGS)

# Prints one line for each failover, pause and resharding scenario, in about six minutes. It measures
# how long calls stall, so it runs without the race detector.
cluster: export FULLDUPLEX_REQUIRE_SERVERS := 1
cluster: servers ## Run the Redis Cluster and Sentinel failover scenarios (SEED=)
	@$(GO) test -count=1 ./redis -run TestPipelinesDuringSlotMigration -pipeline.moves 40 -pipeline.seed $(or $(SEED),1)
	@$(GO) test -c -o bin/failover $(RIG)/faults/failover
	@bin/failover -test.timeout 30m -faults.full

# Enqueues over a million jobs under random faults, in about five minutes. SEED repeats the faults
# of an earlier run, and ARGS=-test.v prints them.
producer: export FULLDUPLEX_REQUIRE_SERVERS := 1
producer: servers ## Inject random faults under the Redis producers (SEED=, ARGS=)
	@$(GO) test -c -o bin/producer $(RIG)/faults/producer
	@seed=$(or $(SEED),$$RANDOM); echo "seed $$seed"; bin/producer -test.timeout 15m -faults.full -faults.seed=$$seed $(ARGS)

differential: servers ## Compare the replies to 100,000 random commands with another client's
	cd bench/peers && $(GO) test -v -timeout 20m ./differential -args -differential.commands=100000

# First kills a server under load, and compares throughput with and without virtual connections
# (expect a ratio of at least 1.5 on an idle machine). Then runs the test suites of redigo and go-redis,
# which must give the same results with and without virtual connections, and the failover and resend
# tests with older versions of go-redis.
dropin: servers ## Run the go-redis and redigo suites over virtual connections
	@cd contrib/dropin && $(GO) test -count=1 -v -run IsKilled -bench CallersThatWork -benchtime 20x .
	@.ci/dropin older-go-redis redigo go-redis

# ARGS=workers or ARGS=fdproxy selects one suite, and may be followed by its flags.
frameworks: servers ## Feed the workers of five job frameworks, and run them through fdproxy (ARGS=)
	@.ci/frameworks $(ARGS)

proxy-soak: servers ## Check that fdproxy returns memory and connections after bursts of 5,000 clients
	$(GO) build -o bin/fdproxy ./fdproxy
	$(GO) test -count=1 -v -run Soak ./fdproxy -args -soak.fdproxy=$(CURDIR)/bin/fdproxy -soak.clients=5000 -soak.bursts=3

##@ Long tests of jobd and jobsub
.PHONY: chaos failover histories backlog killrun resumerun

# SEED repeats the faults of an earlier run.
chaos: ## Inject random faults into a jobd cluster (SEED=, ARGS=)
	@cd jobs && $(GO) run ./internal/chaos $(if $(SEED),-seed $(SEED)) $(ARGS)

# Submits over 300,000 jobs to three nodes, in under four minutes, while leaders are killed, paused
# or shut down, and sometimes all nodes are killed at once. Each acknowledged job must exist exactly
# once. A control run without deduplication must find duplicates.
failover: ## Submit jobs while jobd leaders are killed
	cd jobs && $(GO) test -count=1 -v -timeout 10m -run 'SameRun|ToPrimaries' ./cmd/jobd \
	  -args -failover.faults=25 -failover.batch=128 -failover.every=700ms -failover.control

# Checks concurrent submits and reads against a model while the leader is killed twenty times, and
# draws a diagram of any violation. It also kills a scheduler in the second in which a cron entry is due.
histories: ## Check that jobd histories are linearizable (SEED=)
	cd jobs && $(GO) test -v -count=1 -timeout 10m -run 'Linearizable|AnEntry' ./cmd/jobd -args \
	  -history.kills=20 -history.seed=$(or $(SEED),0) -schedule.minute

backlog: ## Store, replicate and drain 4 GB of large jobs (ARGS=)
	@cd jobs && $(GO) run ./internal/backlog $(ARGS)

# Submits 200,000 jobs at 20,000 a second while the server is killed and restarted five times. It
# covers streams, lists and tubes, with and without retries.
killrun: servers ## Submit jobs while Redis and beanstalkd are killed
	cd jobs && $(GO) test -v -timeout 10m -run Kill9 ./cmd/jobsub/internal/target -args -kill.jobs=200000 -kill.count=5

# Stops jobsub by ten SIGINTs, ten SIGKILLs and --limit during 100,000 jobs, and resumes it after each. Then it
# kills an idempotent run of a million jobs twenty times, likewise a load of 1,000 queues on a server and on
# a cluster, and others at random points among faults.
resumerun: servers ## Interrupt, kill and resume jobsub (SEED=)
	cd jobs && $(GO) test -v -timeout 20m -run InterruptedAndKilled ./cmd/jobsub -args -resume.jobs=100000 -resume.count=10 -resume.rate=20000
	cd jobs && $(GO) test -count=1 -timeout 20m -run KilledRuns.*Exactly ./cmd/jobsub -args -exact.jobs=1000000 -exact.kills=20 \
	  -exact.seeds=60 -exact.first=$(or $(SEED),1)

##@ Benchmarks
.PHONY: test-bench bench bulk peers peers-cluster peers-frameworks peers-jobs peers-worker proxy

# These compile every other client under the race detector, and check no promise of ours. make check vets them.
test-bench: export FULLDUPLEX_REQUIRE_SERVERS := 1
test-bench: servers ## Test the benchmarks against other products
	$(RACE_TEST) ./bench/peers ./bench/queues

# Needs no server, and prints in benchstat's format. ARGS passes flags such as -count=10.
bench: ## Benchmark the engine (ARGS=)
	$(GO) test -run '^$$' -timeout 60m -bench . ./bench $(ARGS)

# Takes about 30 minutes, and updates docs/PERFORMANCE.md, its chart and the raw tables. QUICK=1 runs
# three rounds, BARS=W,C selects targets, and LOADS= and PEERS= select by regular expression. With one
# of these it only prints, except that BARS=P updates the producer's tables. BASELINE=commit also
# prints the ratios to the library at that commit.
PEERS_FLAGS = -write $(if $(QUICK),-quick) $(if $(ROUNDS),-rounds $(ROUNDS)) $(if $(BASELINE),-baseline '$(BASELINE)') \
  $(if $(value LOADS),-loads '$(value LOADS)') $(if $(value PEERS),-peers '$(value PEERS)')
peers: servers ## Benchmark against other clients (QUICK=1, BARS=, LOADS=, PEERS=, ROUNDS=, BASELINE=commit)
	cd bench/peers && $(GO) build -o bin/peers . && bin/peers $(strip $(PEERS_FLAGS) $(if $(BARS),-bars $(BARS)))

# Measures the steady state and the kill of a primary, in about seven minutes, and updates
# docs/PERFORMANCE.md. It takes the same variables as peers; LOADS= and PEERS= skip the kill.
peers-cluster: servers ## Benchmark against other Redis Cluster clients (QUICK=1, LOADS=, PEERS=, ROUNDS=, BASELINE=commit)
	cd bench/peers && $(GO) build -o bin/peers . && bin/peers -cluster $(strip $(PEERS_FLAGS))

# Prints a table, in about ten minutes. Naming the files saves compiling the other clients.
bulk: export FULLDUPLEX_REQUIRE_SERVERS := 1
bulk: servers ## Benchmark jobsub against redis-cli --pipe (JOBS=, LOADS=, ROUNDS=, BASELINE=commit)
	cd bench/peers && $(GO) test -timeout 60m -bench Bulk -benchtime 1x bulk_test.go stats.go -args \
	  $(if $(JOBS),-bulk.jobs $(JOBS)) $(if $(ROUNDS),-bulk.rounds $(ROUNDS)) -bulk.loads '$(value LOADS)' -bulk.baseline '$(BASELINE)'

# Prints the rates on three links, the outcome under five cuts and the peak memory, in about ten minutes.
peers-frameworks: servers ## Benchmark package enqueue and jobsub against the frameworks' own clients (ARGS=)
	@.ci/frameworks bench $(ARGS)

# Prints four tables, and checks the memory over a million jobs, in about ten minutes. ONLY=Set prints just
# that of a set of queues, in about four, and ONLY=Set/backlog some of its rows.
peers-worker: export FULLDUPLEX_REQUIRE_SERVERS := 1
peers-worker: servers ## Benchmark the workers against a bare loop and asynq (ROUNDS=, ONLY=, BASELINE=commit)
	cd bench/peers && $(GO) test -timeout 60m -bench StreamWorker -benchtime 1x streamworker*_test.go stats.go baseline.go -args -set.baseline '$(BASELINE)' \
	  $(if $(ONLY),-test.bench='StreamWorker$(ONLY)') \
	  $(if $(ROUNDS),-worker.rounds $(ROUNDS) -set.rounds $(ROUNDS))

peers-jobs: ## Benchmark jobd against NATS JetStream (ARGS=)
	@bench/queues/run $(ARGS)

# Runs redis-benchmark directly, through fdproxy, and through twemproxy if that is installed, in about
# five minutes.
proxy: servers ## Benchmark fdproxy (BASELINE=commit)
	.ci/proxy

##@ Modules and releases
.PHONY: pin tidy dist installcheck 32-bit portability fixtures FORCE

pin: ## Update the root module's version in the nested modules, offline
	@.ci/pin update $(COMMIT)

tidy: ## Run go mod tidy in every module
	@.ci/pin tidy

dist: tools/bin/nfpm ## Build archives, .deb packages and checksums in dist/ (VERSION=, PLATFORMS=)
	@.ci/dist dist $(PLATFORMS)

installcheck: tools/bin/nfpm ## Install from git, the archive and the .deb, and run the result
	@.ci/installcheck

# The tests are skipped if this machine cannot run a program for 386.
32-bit: ## Build the root module for 386 and arm, and run the core's short tests for 386
	for a in 386 arm; do GOOS=linux GOARCH=$$a $(GO) build ./...; done
	@export GOOS=linux GOARCH=386; \
	if $(GO) run ./fdproxy --version >/dev/null 2>&1; then $(GO) test -short -timeout $(TIMEOUT) ./proto/... ./fdengine/...; \
	else echo "this machine cannot run programs for 386: their tests are skipped"; fi

portability: vet 32-bit installcheck ## Run vet for all systems, 32-bit and installcheck

fixtures: servers ## Record the fixtures of a new release (RELEASE=commit)
	@.ci/compat record $(RELEASE)

# Builds the tool of that name in tools/go.mod. The go command decides whether it is up to date.
tools/bin/%: FORCE
	@GOWORK=off $(GO) build -C tools -o bin/$* $$(grep '/$*$$' tools/go.mod)
