# Short doors to the commands. Each makes the virtual environment that it needs; CI goes through them too.
#
#   make demo            real failures, retried, buried, fixed and redriven, on a private PostgreSQL
#   make demo-server     such a story over HTTP, with curl commands to paste; ARGS=--keep to try them
#   make demo-console    the web console, on a shop that has had a bad day
#   make test            everything; ARGS="tests/migrations -k lock" for some of it
#   make test PG=18      the same on another major version
#   make lint            what can be seen without running it
#   make bench           how fast it is, on a private PostgreSQL; ARGS="--only wakeup" for some of it
#   make docs            the documentation as a site, in build/site
#   make reference       the references of SQL and the server, and the pictures of the command line and the console

PYTHON ?= python3
BIN := .venv/bin

.PHONY: demo demo-server demo-console test lint bench docs reference clean

demo: .venv/demo
	$(BIN)/python -m tools.demo $(ARGS)

demo-server: .venv/demo .venv/server
	$(BIN)/python -m tools.demo --http $(ARGS)

demo-console: .venv/demo .venv/server
	$(BIN)/python -m tools.demo.console $(ARGS)

test: .venv/contributing
	$(BIN)/python -m tools.test $(ARGS)

lint: .venv/contributing
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports --no-logo --no-cache
	$(BIN)/python -m tools.lint_sql

bench: .venv/bench
	$(BIN)/python -m bench $(ARGS)

docs: .venv/docs
	rm -rf build/site build/doctrees
	$(BIN)/sphinx-build --quiet --fail-on-warning --doctree-dir build/doctrees docs build/site
	@echo build/site/index.html

reference: .venv/contributing
	$(BIN)/python -m tools.reference
	RDQ_TEST_PICTURES=docs/assets/console $(BIN)/pytest -q tests/console/test_pictures.py

clean:
	rm -rf .venv build dist .mypy_cache .pytest_cache .ruff_cache .hypothesis

# What is installed, and for whom: the file is as old as the installation.
.venv/demo .venv/contributing .venv/bench .venv/docs .venv/server: .venv/%: pyproject.toml | .venv
	$(BIN)/pip install -qq --disable-pip-version-check --editable '.[$*]'
	touch $@

.venv:
	$(PYTHON) -m venv $@
