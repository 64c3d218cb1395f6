# Targets: demo test check fuzz peers peers-cluster killrun failover histories resumerun differential model faults cluster mutants cover vuln servers
# dropin proxy

GO ?= go
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
MAKEFLAGS += --no-print-directory
.DEFAULT_GOAL := check

# tools/ has the versions of the tools and no package.
MODULES := $(sort $(dir $(shell find . -name go.mod -not -path './.*/*' -not -path './tools/*')))
SYSTEMS := linux darwin windows
FUZZTIME ?= 5s
TIMEOUT ?= 4m
SERVERS := redis-server:redis-server redis-sentinel:redis-sentinel beanstalkd:beanstalkd

.PHONY: demo test check format vet staticcheck house vuln fuzz peers peers-cluster killrun resumerun differential servers

# 100,000 jobs made of the files of the Go installation, into a job controller inside the process, and back.
demo:
	cd jobs && $(GO) build -o bin/jobsub ./cmd/jobsub && bin/jobsub demo

# Everything, under the race detector. Tests that need a server that is not there are skipped and say so;
# FULLDUPLEX_REQUIRE_SERVERS=1 makes them fail. Those of redis run again with Valkey, where it is installed, and on a
# cluster.
# The allocation tests run without the race detector, which allocates itself.
test: servers
	@bad=; for m in $(MODULES); do (cd $$m && $(GO) test -race -timeout $(TIMEOUT) ./...) || bad="$$bad $$m"; done; \
	for d in $$(grep -rl --include='*_test.go' '^func Test.*Alloc' . | xargs -n1 dirname | sort -u); do \
	  (cd $$d && $(GO) test -timeout $(TIMEOUT) -run Alloc .) || bad="$$bad $$d"; \
	done; \
	if command -v valkey-server >/dev/null; then \
	  FULLDUPLEX_REDIS_SERVER=valkey-server $(GO) test -race -timeout $(TIMEOUT) ./redis || bad="$$bad redis with Valkey"; \
	fi; FULLDUPLEX_REDIS_CLUSTER=1 $(GO) test -race -timeout $(TIMEOUT) ./redis || bad="$$bad redis on a cluster"; \
	if [ -n "$$bad" ]; then echo "failed in:$$bad"; exit 1; fi

check: format vet staticcheck house

format:
	@bad=$$(gofmt -l .); if [ -n "$$bad" ]; then echo "not formatted:"; echo "$$bad"; exit 1; fi

vet:
	for m in $(MODULES); do for s in $(SYSTEMS); do (cd $$m && GOOS=$$s $(GO) vet ./...); done; done

# Its settings are in staticcheck.conf. For this system only: what no system uses shows here, what one lacks in vet.
staticcheck:
	GOWORK=off $(GO) build -C tools -o bin/staticcheck honnef.co/go/tools/cmd/staticcheck
	@bin=$$PWD/tools/bin/staticcheck; bad=; for m in $(MODULES); do (cd $$m && "$$bin" ./...) || bad="$$bad $$m"; done; \
	if [ -n "$$bad" ]; then echo "staticcheck failed in:$$bad"; exit 1; fi

# Known vulnerabilities of what is used, by govulncheck and the database at vuln.go.dev. DB=x for another one: a URL, or
# a directory with a copy. Not part of check: the answer changes without the code.
vuln:
	@.ci/vuln '$(DB)' $(MODULES)

# Import table and leak checks. Never from the test cache.
house:
	$(GO) test -count=1 ./internal/house

# Each fuzz target for FUZZTIME.
fuzz:
	.ci/fuzz $(FUZZTIME) $(MODULES)

# This library and other clients side by side: cells, bars, a chart. A full run takes a quarter of an hour and writes
# bench/peers/results and its place in README.md. QUICK=1 for short rounds, BARS=W,C for some bars: these only print.
peers:
	cd bench/peers && $(GO) build -o bin/peers . && bin/peers -write ../.. $(if $(QUICK),-quick) $(if $(BARS),-bars $(BARS))

# Clients of a Redis Cluster side by side, at work and while a master is killed, in about ten minutes, into their place in
# README.md. QUICK=1 for short rounds, which only print.
peers-cluster: servers
	cd bench/peers && $(GO) build -o bin/peers . && bin/peers -cluster -write ../.. $(if $(QUICK),-quick)

# 100,000 random programs on the engine, held against its promises. FIRST=n for other ones.
.PHONY: model
model:
	$(GO) test -count=1 -timeout 60m -run '^TestModel$$' ./fdengine -model.programs=100000 -model.first=$(or $(FIRST),1) -model.shrink=1m

# 100,000 random commands through the engine and through another client, one at a time: the same replies.
differential: servers
	cd bench/peers && $(GO) test -v -timeout 20m ./differential -args -differential.commands=100000

# jobsub interrupted ten times by SIGINT and ten times by SIGKILL during 100,000 jobs, and resumed each time.
resumerun: servers
	cd jobs && $(GO) test -v -timeout 20m -run InterruptedAndKilled ./cmd/jobsub -args -resume.jobs=100000 -resume.count=10 -resume.rate=20000

# 200,000 jobs at 20,000 a second while the server is killed with -9 and started again five times, for streams,
# lists and tubes, with jobs that are never retried and with jobs that are.
killrun: servers
	cd jobs && $(GO) test -v -timeout 10m -run Kill9 ./target -args -kill.jobs=200000 -kill.count=5

# 300,000 jobs and more submitted to three nodes of jobd, while primaries are killed with -9, halted and told to end, and
# at times all nodes killed at once: in about two minutes. Each acknowledged job must be there, once,
# and without the check of ids the same run must find duplicates.
.PHONY: failover
failover:
	cd jobs && $(GO) test -count=1 -v -timeout 10m -run 'SameRun|ToPrimaries' ./cmd/jobd \
	  -args -failover.faults=25 -failover.batch=128 -failover.every=700ms -failover.control

# Random faults against a jobd cluster. SEED=n repeats a run; ARGS passes further flags.
.PHONY: chaos
chaos:
	@cd jobs && $(GO) run ./internal/chaos $(if $(SEED),-seed $(SEED)) $(ARGS)

# What clients of a job controller see while its primary is killed with -9 twenty times, held against a model: histories
# of concurrent submits and reads are linearizable, or a picture shows where not. A scheduler is killed in the second that
# an entry is due. SEED=n makes the random choices of an earlier run again.
.PHONY: histories
histories:
	cd jobs && $(GO) test -v -count=1 -timeout 10m -run 'Linearizable|AnEntry' ./cmd/jobd -args \
	  -history.kills=20 -history.seed=$(or $(SEED),0) -schedule.minute

# Faults at every place, judged by the servers, in about a quarter of an hour: docs/FAULTS.md. SEED=n makes the random
# choices of an earlier run again.
.PHONY: faults
faults: export FULLDUPLEX_REQUIRE_SERVERS := 1
faults: servers
	@seed=$(or $(SEED),$$RANDOM); echo "seed $$seed"; bad=; \
	$(GO) test -race -count=1 -p 1 -timeout 30m ./internal/faults/{hostile,soak} -args -faults.full -faults.seed=$$seed || bad=1; \
	$(GO) test -race -count=1 ./internal/faults/proxy || bad=1; \
	if [ -n "$$bad" ]; then echo "failed with seed $$seed"; exit 1; fi

# What callers see while servers elect, halt, lie, move slots, come and go: a line for each scenario, in about four
# minutes. Without the race detector: the gaps are measured.
.PHONY: cluster
cluster: export FULLDUPLEX_REQUIRE_SERVERS := 1
cluster: servers
	@$(GO) test -c -o bin/failover ./internal/faults/failover
	@bin/failover -test.timeout 10m -faults.full

# Changes one operator of the core at a time and runs the tests, which should notice: docs/FAULTS.md. By hand only, it
# takes hours. The time that a mutant has is measured by a first run of the tests, which must not come from the cache.
.PHONY: mutants
mutants:
	GOWORK=off $(GO) build -C tools -o bin/gremlins github.com/go-gremlins/gremlins/cmd/gremlins
	for p in carry fdengine; do \
	  GOFLAGS="$$($(GO) env GOFLAGS) -count=1" tools/bin/gremlins unleash --timeout-coefficient 5 --output-statuses lt ./$$p; \
	done

# The statements of the core that its own tests and those of redis run, in per cent by package. Below 95 is a failure.
CORE := carry fdengine panics pool
comma := ,
space := $(subst ,, )
.PHONY: cover
cover:
	@profile=$$(mktemp); trap 'rm -f "$$profile"' EXIT; \
	$(GO) test -count=1 -coverprofile="$$profile" -coverpkg=$(subst $(space),$(comma),$(CORE:%=./%)) $(CORE:%=./%) ./redis >&2; \
	awk '/^mode/ {next} {n[$$1]=$$2; hit[$$1]+=$$3} \
	  END {for (b in n) {p=b; sub(/\/[^\/]*$$/,"",p); sub(/.*\//,"",p); all[p]+=n[b]; if (hit[b]) ran[p]+=n[b]} \
	    for (p in all) {c=100*ran[p]/all[p]; printf "%-10s %.1f%% of %d statements\n",p,c,all[p]; bad=bad||c<95}; exit bad}' "$$profile"

# Installs the servers that the tests start, where that is possible; else says which packages have them.
servers:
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
dropin: servers
	@cd contrib/dropin && $(GO) test -count=1 -v -run IsKilled -bench CallersThatWork -benchtime 20x .
	@.ci/dropin redigo go-redis

# redis-benchmark straight to a server, through fdproxy, and through twemproxy where that is installed, in about five minutes.
.PHONY: proxy
proxy: servers
	.ci/proxy

.PHONY: pin tidy
pin:
	@.ci/pin update $(COMMIT)

tidy:
	@.ci/pin tidy
