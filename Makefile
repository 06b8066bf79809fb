# Shortcuts. Each installs what it needs in a virtual environment; CI goes through them too.
#
#   make demo            real failures, retried, buried, fixed and redriven, on a private PostgreSQL
#   make demo-server     such a story over HTTP, with curl commands to paste; ARGS=--keep to try them
#   make demo-partners   four causes, a chat, slow start and the archive; then an outage that heals by itself
#   make demo-brokers    500 dead letters of RabbitMQ: their causes, a slow start that halts, and the way back
#   make demo-console    the web console, on a shop that has had a bad day
#   make test            the core suite; ARGS="tests/runner/schema -k lock" for some of it
#                        PG=18, PG=embedded or PG=docker chooses the PostgreSQL
#   make pgtap           ARGS=pgtap_tests/…: loads what you have edited in sql/ and runs these files, on a kept server
#   make test-extended   what CI runs besides: the command line, brokers, SDKs, browsers, guides and upgrades
#   make test-thorough   what CI leaves out: large sizes, long waits and repeats; and test-minimum
#   make test-minimum    the quick tests of Python, on the oldest versions that pyproject.toml allows
#   make test-last-release
#                        the last release's manual and examples, on today's product
#   make test-all        every test, once
#   make test-full       every assertion: all tests at full size, with their times; hours on an idle machine
#   make revision        raises the schema's revision; once for a change of the SQL, in its first commit
#   make rabbitmq        RabbitMQ 4 in build/, unless it is on PATH; what needs it does this by itself
#   make grpcurl         the same for grpcurl
#   make kubernetes      the same for the API server of Kubernetes, its controllers and kubectl
#   make nats            builds a current NATS in build/; needs Go
#   make tables          sql/tables.sql, after a new migration
#   make proto           compiles proto/ for the server, after a change
#   make lint            what can be seen without running it; lint-sql and lint-python need only Python
#   make lock            requirements.lock, after a change of dependencies; ARGS=--upgrade for the newest
#   make bench           how fast it is, on a private PostgreSQL; ARGS="--only wakeup" for some of it
#   make chaos           a million tasks through faults and failovers, checked; ARGS=--help for shorter runs
#   make docs            the documentation as a site, in build/site
#   make reference       the generated references, the pictures of the command line, and the SDKs' script
#   make pictures        the pictures of the console; needs Chromium

PYTHON ?= python3
SUITE := core
BIN := .venv/bin
UV := $(BIN)/uv --quiet
MINIMUM := build/minimum
# What rdq supports, oldest first. The tests and .ci/run read this line too.
PYTHONS := 3.14 3.15
OLDEST := build/pythons/$(firstword $(PYTHONS))
# What the releases before 0.8.0 run on, in the tests of upgrades. The tests read this line too.
RELEASES_PYTHON := 3.11
NATS := v2.15.4

.PHONY: demo demo-server demo-partners demo-brokers demo-console test pgtap test-tools test-extended test-all test-full test-thorough test-minimum test-last-release revision lint lint-python lint-sql lint-go lint-java lint-typescript lock bench chaos etcd docs reference pictures tables rabbitmq grpcurl kubernetes nats proto clean

demo: .venv/demo
	$(BIN)/python -m tools.demo $(ARGS)

demo-server: .venv/demo .venv/server
	$(BIN)/python -m tools.demo --http $(ARGS)

demo-partners: .venv/demo .venv/server
	$(BIN)/python -m tools.demo --partners $(ARGS)

demo-brokers: .venv/demo .venv/rabbitmq rabbitmq
	$(BIN)/python -m tools.demo --brokers $(ARGS)

demo-console: .venv/demo .venv/server
	$(BIN)/python -m tools.demo.console $(ARGS)

test: $(if $(filter core,$(SUITE)),.venv/test,test-tools)
test: $(if $(filter thorough all,$(SUITE)),.venv/bench kubernetes)
test: $(if $(filter docker,$(PG)),.venv/docker)
	$(BIN)/python -m tools.test --suite=$(SUITE) --no-skips $(ARGS)

pgtap: .venv/test
	@$(BIN)/python -m tools.quick $(ARGS)

test-tools: .venv/contributing $(patsubst %,build/pythons/%/installed,$(RELEASES_PYTHON) $(PYTHONS))
test-tools: build/confluent/installed rabbitmq grpcurl nats

test-extended:
	$(MAKE) test SUITE=extended

test-all:
	$(MAKE) test SUITE=all

test-full:
	RDQ_TEST_FULL=1 $(MAKE) test SUITE=all

test-thorough:
	$(MAKE) --keep-going test test-minimum SUITE=thorough

test-minimum: $(MINIMUM)/installed
	$(MINIMUM)/bin/python -m tools.test --suite=minimum --no-skips $(ARGS)

test-last-release: test-tools
	$(BIN)/python -m tools.last_release $(ARGS)

revision: .venv/test
	$(BIN)/python -m tools.revision

lint: lint-python lint-sql lint-go lint-java lint-typescript

lint-python: .venv/contributing
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports --no-logo --no-cache

lint-sql: .venv/contributing
	$(BIN)/python -m tools.lint_sql
	$(BIN)/python -m tools.script --check
	$(BIN)/python -m tools.revision --check

# With an empty cache, the compiler and the linters would spend much of their time on collecting garbage.
lint-go: export GOGC := 400
lint-go:
	@unformatted=$$(gofmt -d proof sdks/go bench/contenders/go tests/sdks/go tests/runner/schema/fleet tests/calls/ways/programs examples/go); test -z "$$unformatted" || { echo "$$unformatted"; exit 1; }
	go -C sdks/go vet ./...
	GOEXPERIMENT=nojsonv2 go -C sdks/go list -deps ./... >/dev/null
	go -C sdks/go vet $(CURDIR)/tests/calls/ways/programs/checkout.go
	go -C sdks/go run honnef.co/go/tools/cmd/staticcheck@v0.8.2 -checks=all ./...
	go -C proof/checker vet ./...
	go -C proof/checker run honnef.co/go/tools/cmd/staticcheck@v0.8.2 -checks=all ./...

lint-java:
	MAVEN_OPTS="$$MAVEN_OPTS -XX:TieredStopAtLevel=1 -XX:+UseSerialGC" \
	  mvn --quiet --batch-mode --file sdks/java/pom.xml --activate-profiles lint test-compile

lint-typescript:
	npm ci --prefer-offline --no-audit --no-fund --loglevel=error --prefix sdks/typescript
	npm ci --prefer-offline --no-audit --no-fund --loglevel=error --prefix sdks/typescript/lint
	npm run --silent --prefix sdks/typescript lint
	sdks/typescript/lint/node_modules/.bin/prettier --print-width 120 --check tests/calls/ways/programs/*.mjs tests/runner/schema/fleet/*.mjs

lock: | $(BIN)/uv
	$(UV) pip compile pyproject.toml --all-extras --universal --python-version $(firstword $(PYTHONS)) --no-annotate \
	  --custom-compile-command 'make lock' --output-file requirements.lock $(ARGS)

bench: .venv/bench $(if $(findstring intake,$(ARGS)),rabbitmq)
	$(BIN)/python -m bench $(ARGS)

chaos: .venv/test etcd build/patroni
	PATH="$$PATH:$(CURDIR)/build/etcd/bin" $(BIN)/python -m proof.chaos.failover $(ARGS)

docs: .venv/docs
	rm -rf build/site build/doctrees
	$(BIN)/sphinx-build --quiet --fail-on-warning --doctree-dir build/doctrees docs build/site
	@echo build/site/index.html

reference: .venv/contributing
	$(BIN)/python -m tools.script
	$(BIN)/python -m tools.reference

pictures: .venv/contributing
	RDQ_TEST_PICTURES=docs/assets/console $(BIN)/pytest -q tests/server/console/test_pictures.py

tables: .venv/test
	$(BIN)/python -m tools.tables

# Debian 12 has RabbitMQ 3.10, whose quorum queues and x-death differ.
rabbitmq: .venv/demo
	@$(BIN)/python -m tools.brokers.rabbitmq || { \
	  command -v micromamba >/dev/null || { \
	    echo "This needs RabbitMQ 4: put rabbitmq-server on PATH, or micromamba to install it in build/." >&2; exit 1; }; \
	  micromamba create --yes --quiet --prefix $(CURDIR)/build/rabbitmq --channel conda-forge 'rabbitmq-server=4.*'; }

grpcurl:
	@command -v grpcurl >/dev/null || test -x build/grpcurl/bin/grpcurl || { \
	  command -v micromamba >/dev/null || { \
	    echo "This needs grpcurl: put it on PATH, or micromamba to install it in build/." >&2; exit 1; }; \
	  micromamba create --yes --quiet --prefix $(CURDIR)/build/grpcurl --channel conda-forge grpcurl; }

kubernetes:
	@command -v kube-apiserver >/dev/null || test -x build/kubernetes/bin/kube-apiserver || { \
	  command -v micromamba >/dev/null || { \
	    echo "This needs Kubernetes and etcd: put them on PATH, or micromamba to install them in build/." >&2; exit 1; }; \
	  micromamba create --yes --quiet --prefix $(CURDIR)/build/kubernetes --channel conda-forge \
	    kubernetes-server kubernetes-client etcd; }

# Debian 12 has NATS 2.9, whose streams cannot transform subjects, and conda-forge has none.
nats:
	@build/nats/bin/nats-server --version 2>/dev/null | grep -q '$(NATS)$$' || \
	  CGO_ENABLED=0 GOGC=400 GOBIN=$(CURDIR)/build/nats/bin go install github.com/nats-io/nats-server/v2@$(NATS)

# Not Debian 12's 3.0.2, whose leader overwrites its successor's key in etcd when it thaws.
build/patroni: | $(BIN)/uv
	$(UV) pip install --compile-bytecode --python /usr/bin/python3 --target $@ 'patroni[etcd3,psycopg3]==5.0.*' 'psycopg[binary]'

etcd:
	@command -v etcd >/dev/null || test -x build/etcd/bin/etcd || { \
	  command -v micromamba >/dev/null || { \
	    echo "This needs etcd: put it on PATH, or micromamba to install it in build/." >&2; exit 1; }; \
	  micromamba create --yes --quiet --prefix $(CURDIR)/build/etcd --channel conda-forge etcd; }

proto: .venv/contributing
	$(BIN)/python -m grpc_tools.protoc -Iproto --descriptor_set_out=extras/rdq_server/grpc/rdq.binpb rdq/v1/rdq.proto

clean:
	rm -rf .venv build dist .mypy_cache .pytest_cache .ruff_cache .hypothesis

# A file for each extra that is installed, as old as the installation.
$(addprefix .venv/,bench contributing demo docker docs rabbitmq server test): .venv/%: pyproject.toml requirements.lock | $(BIN)/uv
	$(UV) pip install --python $(BIN)/python --constraints requirements.lock --editable '.[$*]'
	touch $@

$(MINIMUM)/installed: $(OLDEST)/installed
	$(UV) venv --clear --python $(OLDEST)/bin/python $(MINIMUM)
	$(UV) pip install --python $(MINIMUM) --resolution lowest-direct --editable '.[test]'
	touch $@

# Confluent's serializers, which need a newer authlib than the tests can have.
build/confluent/installed: requirements.lock | $(BIN)/uv
	$(UV) venv --clear --python $(BIN)/python $(@D)
	$(UV) pip install --python $(@D) "$$(sed -n 's/^confluent-kafka==/confluent-kafka[avro,json,protobuf]==/p' $<)"
	touch $@

# Each Python: conda-forge's. Without micromamba, uv finds or downloads one.
build/pythons/%/pyvenv.cfg: pyproject.toml requirements.lock | $(BIN)/uv
	test -x build/conda/$*/bin/python || ! command -v micromamba >/dev/null || \
	  micromamba create --yes --quiet --no-pyc --prefix $(CURDIR)/build/conda/$* --channel conda-forge python=$*
	PATH="$(CURDIR)/build/conda/$*/bin:$$PATH" $(UV) venv --clear --python $* $(@D)

$(PYTHONS:%=build/pythons/%/installed): %/installed: %/pyvenv.cfg
	$(UV) pip install --python $(@D) --constraints requirements.lock --editable '.[server]'
	touch $@

# 0.7.0, the last release for this Python, with the libraries of its time.
build/pythons/$(RELEASES_PYTHON)/installed: build/pythons/$(RELEASES_PYTHON)/pyvenv.cfg
	git archive --prefix=source/ 75b5c95c | tar -x -C $(@D)
	$(UV) pip install --python $(@D) --constraints $(@D)/source/requirements.lock '$(@D)/source[server]'
	touch $@

$(BIN)/uv:
	$(PYTHON) -m venv .venv
	$(BIN)/pip install -qq --disable-pip-version-check --constraint requirements.lock uv
