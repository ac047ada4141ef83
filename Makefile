# Run `make` to list the targets. Most of them call a script in scripts/, which also installs missing dependencies.
.DEFAULT_GOAL := help
.PHONY: help demo chaos bench check test exhaustive prove build package release vet lint fmt clean

# Arguments for demo, chaos and bench, for example: make demo ARGS="--script kill-node --json"
ARGS ?=
# The parts that `make prove` runs and the time limit for each, for example: make prove PART="chaos-etcd seeds" TIME=3m
PART ?=
TIME ?=
# LONG=1 makes `make prove` explore longer and repeat events more often, as the weekly CI run does.
LONG ?=

help: ## list the targets
	@sed -n 's/^\([a-z]*\):.*## \(.*\)/make \1\t\2/p' $(MAKEFILE_LIST)

demo: ## start a local three-node cluster and watch it fail over (ARGS=...)
	@scripts/demo $(ARGS)

chaos: ## inject faults into a real cluster and write a report (ARGS="-out DIR ..."; see docs/testing.md)
	@scripts/module .cache/modules
	@scripts/go run ./test/chaos $(ARGS)

check: vet ## run go vet and the tests that need no server and no root
	scripts/go test -vet=off -short -p 4 ./...

test: ## run the unit tests, a sample of the simulations, and real servers and clusters
	@scripts/test

exhaustive: ## run the cases that make test leaves out, and the race detector
	@scripts/test --exhaustive

prove: ## run the slow tests (PART=... selects groups or parts, and TIME=3m shortens them; PART=--list lists them)
	@scripts/prove $(if $(TIME),--for $(TIME)) $(if $(LONG),--long) $(PART)

bench: ## compare downtime with Patroni and pg_auto_failover, and write docs/benchmarks.md and the README's table (as root; ARGS=...)
ifeq ($(ARGS),-procedures)
	@scripts/install-deps test && scripts/install-deps package && scripts/postgres-versions --install 17 18
	PGHAD_PROVE=1 scripts/go test -v -timeout 0 ./internal/test/integration/clients -run 'Test(Upgrade|Restore)Pause' -parallel 1 -large -events 3
else
	@scripts/install-deps bench || echo 'bench: continuing without the missing dependencies' >&2
	@patroni=$$(scripts/patroni) || echo "bench: continuing with the installed Patroni" >&2; \
	scripts/go run ./test/bench $${patroni:+-patroni "$$patroni"} $(ARGS)
endif

build: ## build bin/pghad, bin/pghad-guard and, with a C compiler, the PostgreSQL module
	scripts/go build -o bin/pghad ./cmd/pghad
	scripts/go build -ldflags='-s -w' -o bin/pghad-guard ./cmd/pghad-guard
	@scripts/module bin/modules

package: ## build bin/pghad_VERSION_ARCH.deb, an .rpm and a .tar.gz
	@scripts/package

release: ## build a release from its tag into bin/TAG (TAG=v0.1.0)
	@scripts/release $(TAG)

vet: ## run go vet
	scripts/go vet ./...
	scripts/go vet -C examples/gorm ./...

lint: ## run the pinned version of golangci-lint
	@scripts/lint

fmt: ## format all Go files
	@scripts/lint --fmt

clean: ## remove build outputs and caches
	rm -rf bin .cache
