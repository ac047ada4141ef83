# `make demo` shows it, `make test` checks it, `make prove` has what takes longer; all install what is missing. The work is
# done by scripts/.
.DEFAULT_GOAL := help
.PHONY: help demo chaos bench check test prove build package release vet lint api fmt clean

# Arguments for the demo: make demo ARGS="--script kill-node --json"; for chaos: make chaos ARGS="-duration 5m -out DIR"; for bench: make bench ARGS="-systems pghad".
ARGS ?=
# Parts of `make prove`, and how much time each has: make prove PART="chaos-etcd seeds" TIME=3m.
PART ?=
TIME ?=

help: ## list the targets
	@sed -n 's/^\([a-z]*\):.*## \(.*\)/make \1\t\2/p' $(MAKEFILE_LIST)

demo: ## run a cluster of three nodes on this machine and watch it fail over (ARGS=...)
	@scripts/demo $(ARGS)

chaos: ## run a cluster of real processes under fire, and write a report (ARGS="-out DIR ..."; docs/chaos.md)
	@go run ./test/chaos $(ARGS)

check: ## run go vet and the tests that need no server and no root
	go vet -trimpath ./...
	go test -trimpath -vet=off -short ./...

test: ## run go vet and the tests, including those with real servers and clusters
	@scripts/test

prove: ## run what takes longer: all parts, or PART=... TIME=3m; PART=--list lists them
	@scripts/prove $(if $(TIME),--for $(TIME)) $(PART)

bench: ## measure outages beside Patroni and pg_auto_failover, and write docs/benchmarks.md (ARGS=...)
	@scripts/install-deps bench || echo 'bench: going on without what is missing' >&2
	@patroni=$$(scripts/patroni) || echo "bench: going on with this system's own Patroni" >&2; \
	go run ./test/bench $${patroni:+-patroni "$$patroni"} $(ARGS)

build: ## build bin/pghad and bin/pghad-guard
	go build -o bin/pghad ./cmd/pghad
	CGO_ENABLED=0 go build -trimpath -ldflags='-s -w' -o bin/pghad-guard ./cmd/pghad-guard

package: ## make bin/pghad_VERSION_ARCH.deb, an .rpm and a .tar.gz
	@scripts/package

release: ## make the files of a release from its tag in bin/TAG: make release TAG=v0.1.0
	@scripts/release $(TAG)

vet: ## run go vet
	go vet ./...

lint: ## run golangci-lint in the pinned version
	@scripts/lint

fmt: ## format all Go files
	@scripts/lint --fmt

api: ## write testdata/api.txt anew after a deliberate change of the public API
	go test ./internal/repo -run TestAPI -count=1 -update

clean: ## remove what was built
	rm -rf bin .cache
